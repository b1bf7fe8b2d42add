package dynamokv

import "sync"

const (
	defaultConcurrency = 64
	maxTokens          = 200
	tokensPerCall      = 0.1
)

type laneKind int

// A client has three lanes, so that a burst of calls cannot delay the extension of a lease, and so that watches, which
// all retry when their node fails, leave the retry budget to other calls.
const (
	plainLane laneKind = iota
	leaseLane
	watchLane
	laneCount
)

// A lane has the queue (rule 11 of the client contract) and the retry budget (rule 8) of one kind of call. Each endpoint
// has separate connections for it.
type lane struct {
	*queue
	mutex  sync.Mutex
	tokens float64
}

// newLane takes 0 for no limit.
func newLane(maxConcurrency int) *lane {
	return &lane{queue: newQueue(maxConcurrency), tokens: maxTokens}
}

func (l *lane) addTokens(n float64) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.tokens = min(maxTokens, l.tokens+n)
}

func (l *lane) takeToken() bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.tokens < 1 {
		return false
	}
	l.tokens--
	return true
}
