package main

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// streamState is a stream without deletions, whose entries have the single field "v".
//
// The server chooses the ID of an entry. The model learns it from the first reply that shows it, which is not XADD's if
// that reply was lost, and then requires that IDs increase. A command may name only 0-0 or an ID from an earlier reply.
type streamState struct {
	entries []entry
	groups  []group
}

type entry struct {
	// id is zero until a reply has shown it.
	id    entryID
	value string
}

type group struct {
	name string
	// deliveries has an element for each entry that the group has read, in the order of the entries.
	deliveries []delivery
}

// A delivery is zero once it has been acknowledged.
type delivery struct {
	consumer string
	count    int
}

type entryID struct {
	ms, sequence uint64
}

// In an expected reply, idAt stands for the ID of the entry at that position, and idleTime for any number.
type (
	idAt     int
	idleTime struct{}
)

var streamKind = keyKind{name: "stream", empty: streamState{}, parse: parser(streamRules, acceptStream)}

// A blocking read takes effect at one moment between its start and its end, so BLOCK makes no difference to the model.
var streamRules = []rule[streamState]{
	{pattern: "XADD <key> * v <value>", run: streamState.add},
	{pattern: "XLEN <key>", readOnly: true, run: streamState.length},
	{pattern: "XRANGE <key> - +", readOnly: true, run: streamState.readAll},
	{pattern: "XREVRANGE <key> + - COUNT <count>", readOnly: true, run: streamState.readNewest},
	{pattern: "XREAD COUNT <count> STREAMS <key> <id>", readOnly: true, run: streamState.readAfter},
	{pattern: "XREAD COUNT <count> BLOCK <ms> STREAMS <key> <id>", readOnly: true, run: streamState.readAfter},
	{pattern: "XGROUP CREATE <key> <group> 0 MKSTREAM", run: streamState.createGroup},
	{pattern: "XREADGROUP GROUP <group> <consumer> COUNT <count> STREAMS <key> >", run: streamState.deliver},
	{pattern: "XREADGROUP GROUP <group> <consumer> COUNT <count> BLOCK <ms> STREAMS <key> >", run: streamState.deliver},
	{pattern: "XACK <key> <group> <id>", run: streamState.acknowledge},
	{pattern: "XCLAIM <key> <group> <consumer> 0 <id>", run: streamState.claim},
	{pattern: "XPENDING <key> <group> - + <count>", readOnly: true, run: streamState.pending},
}

const noGroup = errorReply("NOGROUP")

func (s streamState) add(a arguments) (streamState, any) {
	s.entries = append(slices.Clip(s.entries), entry{value: a.value})
	return s, idAt(len(s.entries) - 1)
}

func (s streamState) length(arguments) (streamState, any) {
	return s, integer(len(s.entries))
}

func (s streamState) readAll(arguments) (streamState, any) {
	return s, s.rows(0, len(s.entries))
}

func (s streamState) readNewest(a arguments) (streamState, any) {
	rows := s.rows(max(0, len(s.entries)-a.count), a.count)
	slices.Reverse(rows)
	return s, rows
}

func (s streamState) readAfter(a arguments) (streamState, any) {
	first := 0
	for i, e := range s.entries {
		if e.id.isKnown() && e.id.compare(a.id) <= 0 {
			first = i + 1
		}
	}
	return s, readReply(a.key, s.rows(first, a.count))
}

func (s streamState) createGroup(a arguments) (streamState, any) {
	if s.findGroup(a.group) >= 0 {
		return s, errorReply("BUSYGROUP")
	}
	s.groups = append(slices.Clip(s.groups), group{name: a.group})
	return s, "OK"
}

func (s streamState) deliver(a arguments) (streamState, any) {
	g := s.findGroup(a.group)
	if g < 0 {
		return s, noGroup
	}
	deliveries := s.groups[g].deliveries
	rows := s.rows(len(deliveries), a.count)
	added := slices.Repeat([]delivery{{a.consumer, 1}}, len(rows))
	return s.withDeliveries(g, slices.Concat(deliveries, added)), readReply(a.key, rows)
}

func (s streamState) acknowledge(a arguments) (streamState, any) {
	g := s.findGroup(a.group)
	if g < 0 {
		return s, integer(0)
	}
	position := s.findPending(g, a.id)
	if position < 0 {
		return s, integer(0)
	}
	deliveries := slices.Clone(s.groups[g].deliveries)
	deliveries[position] = delivery{}
	return s.withDeliveries(g, deliveries), integer(1)
}

func (s streamState) claim(a arguments) (streamState, any) {
	g := s.findGroup(a.group)
	if g < 0 {
		return s, noGroup
	}
	position := s.findPending(g, a.id)
	if position < 0 {
		return s, []any{}
	}
	deliveries := slices.Clone(s.groups[g].deliveries)
	deliveries[position] = delivery{a.consumer, deliveries[position].count + 1}
	return s.withDeliveries(g, deliveries), s.rows(position, 1)
}

func (s streamState) pending(a arguments) (streamState, any) {
	g := s.findGroup(a.group)
	if g < 0 {
		return s, noGroup
	}
	rows := []any{}
	for position, d := range s.groups[g].deliveries {
		if d.count > 0 && len(rows) < a.count {
			rows = append(rows, []any{idAt(position), d.consumer, idleTime{}, integer(d.count)})
		}
	}
	return s, rows
}

// rows returns up to count entries from the position first, as XRANGE does.
func (s streamState) rows(first, count int) []any {
	rows := []any{}
	for position := first; position < min(first+count, len(s.entries)); position++ {
		rows = append(rows, []any{idAt(position), []any{"v", s.entries[position].value}})
	}
	return rows
}

func readReply(key string, rows []any) any {
	if len(rows) == 0 {
		return nil
	}
	return []any{[]any{key, rows}}
}

func (s streamState) findGroup(name string) int {
	return slices.IndexFunc(s.groups, func(g group) bool { return g.name == name })
}

// findPending returns the position of an entry that is pending in the group, or -1.
func (s streamState) findPending(g int, id entryID) int {
	for position, d := range s.groups[g].deliveries {
		if d.count > 0 && id.isKnown() && s.entries[position].id == id {
			return position
		}
	}
	return -1
}

func (s streamState) withDeliveries(g int, deliveries []delivery) streamState {
	s.groups = slices.Clone(s.groups)
	s.groups[g].deliveries = deliveries
	return s
}

func (s streamState) equal(other state) bool {
	sameGroup := func(a, b group) bool { return a.name == b.name && slices.Equal(a.deliveries, b.deliveries) }
	o := other.(streamState)
	return slices.Equal(s.entries, o.entries) && slices.EqualFunc(s.groups, o.groups, sameGroup)
}

func acceptStream(s streamState, expected, actual any) (streamState, bool) {
	switch expected := expected.(type) {
	case idAt:
		text, _ := actual.(string)
		id, _ := parseID(text)
		return s.withID(int(expected), id)
	case idleTime:
		_, isNumber := actual.(float64)
		return s, isNumber
	case []any:
		items, ok := actual.([]any)
		ok = ok && len(items) == len(expected)
		for i := 0; ok && i < len(items); i++ {
			s, ok = acceptStream(s, expected[i], items[i])
		}
		return s, ok
	}
	return s, expected == actual
}

// withID records the ID of an entry. It fails if the entry has another one, or if IDs would not increase.
func (s streamState) withID(position int, id entryID) (streamState, bool) {
	if known := s.entries[position].id; known.isKnown() || !id.isKnown() {
		return s, id.isKnown() && id == known
	}
	for i, e := range s.entries {
		if e.id.isKnown() && e.id.compare(id) != cmp.Compare(i, position) {
			return s, false
		}
	}
	s.entries = slices.Clone(s.entries)
	s.entries[position].id = id
	return s, true
}

func parseID(text string) (entryID, bool) {
	left, right, _ := strings.Cut(text, "-")
	ms, msErr := strconv.ParseUint(left, 10, 64)
	sequence, sequenceErr := strconv.ParseUint(right, 10, 64)
	if msErr != nil || sequenceErr != nil {
		return entryID{}, false
	}
	return entryID{ms, sequence}, true
}

// isKnown is false for 0-0, which no entry can have.
func (id entryID) isKnown() bool {
	return id != entryID{}
}

func (id entryID) compare(other entryID) int {
	return cmp.Or(cmp.Compare(id.ms, other.ms), cmp.Compare(id.sequence, other.sequence))
}
