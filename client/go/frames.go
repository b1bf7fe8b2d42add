package dynamokv

// This file has the frames of a stream. See the section "Streams" of docs/http.md.

import (
	"encoding/binary"
	"errors"
	"math"
	"strconv"
	"strings"
)

const (
	maxMessageBytes = 256 << 10
	// A longer body would delay the other calls, so it is sent as a plain request.
	maxFrameBodyBytes = 64 << 10
	frameHeaderBytes  = 12
)

type frameType uint16

const (
	requestFrame frameType = iota + 1
	cancelFrame
	responseFrame
	partFrame
	windowFrame
	goAwayFrame
)

var errMalformedFrame = errors.New("the stream has a malformed frame")

type frame struct {
	kind       frameType
	call       uint32 // The number of a call, or the size of the window.
	head, body []byte
}

func (f frame) size() int { return frameHeaderBytes + len(f.head) + len(f.body) }

func (f frame) appendTo(message []byte) []byte {
	message = binary.BigEndian.AppendUint32(message, f.call)
	message = binary.BigEndian.AppendUint16(message, uint16(f.kind))
	message = binary.BigEndian.AppendUint16(message, uint16(len(f.head)))
	message = binary.BigEndian.AppendUint32(message, uint32(len(f.body)))
	return append(append(message, f.head...), f.body...)
}

// cutFrame returns the first frame of a message, whose head and body are parts of that message.
func cutFrame(message []byte) (f frame, rest []byte, err error) {
	in := decoder{rest: message}
	f.call, f.kind = uint32(in.number(4)), frameType(in.number(2))
	headBytes, bodyBytes := in.number(2), in.number(4)
	f.head, f.body = in.bytes(headBytes), in.bytes(bodyBytes)
	if in.isShort {
		return frame{}, nil, errMalformedFrame
	}
	return f, in.rest, nil
}

// requestHead returns nil if a head cannot hold the request, because it is too long or a header has a line break.
func requestHead(call *call, target string) []byte {
	head := append(append(append(make([]byte, 0, 256), call.method...), ' '), target...)
	isValid := true
	add := func(name, value string) {
		isValid = isValid && !strings.ContainsAny(value, "\r\n")
		head = append(head, '\n')
		for _, letter := range []byte(name) {
			if 'A' <= letter && letter <= 'Z' {
				letter += 'a' - 'A'
			}
			head = append(head, letter)
		}
		head = append(append(head, ':'), strings.TrimSpace(value)...)
	}
	for name := range call.header {
		add(name, call.header.Get(name))
	}
	call.eachOwnHeader(add)
	if !isValid || len(head) > math.MaxUint16 {
		return nil
	}
	return head
}

// parseResponse copies the head, and keeps the body.
func parseResponse(head, body []byte) (*response, error) {
	line, headers, _ := strings.Cut(string(head), "\n")
	status, err := strconv.Atoi(line)
	if err != nil || status < 200 || status > 999 {
		return nil, errMalformedFrame
	}
	return &response{status: status, head: headers, body: body}, nil
}

// findHeader returns a header's value in the lines of a head, or an empty string. A call needs too few to pay for a map.
func findHeader(lines, name string) string {
	for line := range strings.SplitSeq(lines, "\n") {
		if len(line) > len(name) && line[len(name)] == ':' && strings.EqualFold(line[:len(name)], name) {
			return line[len(name)+1:]
		}
	}
	return ""
}

// A decoder reads big-endian fields. Beyond the end of its input, it sets isShort and returns zero values.
type decoder struct {
	rest    []byte
	isShort bool
}

// bytes returns a part of the input, to which an append cannot add the bytes that follow.
func (d *decoder) bytes(n uint64) (field []byte) {
	if d.isShort = d.isShort || n > uint64(len(d.rest)); !d.isShort {
		field, d.rest = d.rest[:n:n], d.rest[n:]
	}
	return field
}

func (d *decoder) number(bytes uint64) (n uint64) {
	for _, b := range d.bytes(bytes) {
		n = n<<8 | uint64(b)
	}
	return n
}
