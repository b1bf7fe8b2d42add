package dynamokv

// This file reads both forms of the siblings format. See "Binary siblings" in docs/http.md.

import (
	"cmp"
	"encoding/json"
	"math"
	"time"
)

const (
	binarySiblingsType = "application/vnd.dynamokv.siblings"
	// A node of an earlier version has only the JSON form.
	acceptSiblings = binarySiblingsType + ", " + binarySiblingsType + "+json"
)

// parseEntry reports false if the body is in neither form. The values may be parts of the body.
func parseEntry(r *response) (Entry, bool) {
	if r.header("Content-Type") == binarySiblingsType {
		return parseBinaryEntry(r.body)
	}
	var entry Entry
	isValid := json.Unmarshal(r.body, &entry) == nil && entry.Siblings != nil
	entry.ETag = cmp.Or(entry.ETag, r.header("ETag"))
	return entry, isValid
}

func parseBinaryEntry(body []byte) (Entry, bool) {
	in := decoder{rest: body}
	text := func() string { return string(in.bytes(in.number(2))) }
	moment := func() time.Time {
		if ms := math.Float64frombits(in.number(8)); ms != 0 {
			return time.UnixMilli(int64(ms)).UTC()
		}
		return time.Time{}
	}
	in.bytes(2) // An Entry does not count the owners.
	entry := Entry{ETag: text(), Context: text(), Siblings: []Sibling{}}
	for count := in.number(4); count > 0 && !in.isShort; count-- {
		entry.Siblings = append(entry.Siblings, Sibling{
			ContentType: text(), Modified: moment(), Expires: moment(), RenewableUntil: moment(), Value: in.bytes(in.number(4)),
		})
	}
	return entry, !in.isShort && len(in.rest) == 0
}
