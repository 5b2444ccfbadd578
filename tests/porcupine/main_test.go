package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// writeHistory converts lines `START END COMMAND => REPLY` to a history file. A reply is JSON, `-` and an error, or `?`
// if it was lost.
func writeHistory(t *testing.T, lines string) string {
	t.Helper()
	var text bytes.Buffer
	for line := range strings.Lines(strings.TrimSpace(lines)) {
		request, reply, _ := strings.Cut(strings.TrimSpace(line), " => ")
		words := strings.Fields(request)
		c := map[string]any{"start": json.Number(words[0]), "end": json.Number(words[1]), "command": words[2:]}
		switch {
		case reply == "?":
			c["lost"] = "timed out"
		case strings.HasPrefix(reply, "-"):
			c["error"] = reply[1:]
		case reply != "":
			c["reply"] = json.RawMessage(reply)
		}
		if err := json.NewEncoder(&text).Encode(c); err != nil {
			t.Fatal(line, err)
		}
	}
	path := filepath.Join(t.TempDir(), "history.jsonl")
	if err := os.WriteFile(path, text.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func expect(t *testing.T, status int, part string, arguments ...string) {
	t.Helper()
	var output bytes.Buffer
	if got := run(arguments, &output, &output); got != status || !strings.Contains(output.String(), part) {
		t.Errorf("want status %d and %q, got %d and:\n%s", status, part, got, &output)
	}
}

const (
	oneEntry = `
		1 2 XGROUP CREATE s g 0 MKSTREAM => "OK"
		3 4 XADD s * v a => "5-0"`
	onePending = oneEntry + `
		5 6 XREADGROUP GROUP g ann COUNT 9 STREAMS s > => [["s", [["5-0", ["v", "a"]]]]]`
)

// Each history is linearizable if its last call has one of the replies `right`, and not with one of `wrong`.
var cases = []struct {
	name, history string
	right, wrong  []string
}{
	{"a read sees the last acknowledged write", `
		1 2 SET k old => "OK"
		3 4 SET k new => "OK"
		5 6 GET k`, []string{`"new"`, "?", "-MOVED 1 host:1"}, []string{`"old"`, "null", "[]", "-WRONGTYPE"}},
	{"a concurrent read sees either value", `
		1 2 SET k old => "OK"
		3 6 SET k new => "OK"
		4 5 GET k`, []string{`"old"`, `"new"`}, []string{`"other"`}},
	{"keys are independent", `
		1 2 SET k a => "OK"
		3 4 GET other`, []string{"null"}, []string{`"a"`}},
	{"a lost write takes effect at any later time or never", `
		1 2 SET k late => ?
		3 4 SET k new => "OK"
		5 6 GET k`, []string{`"late"`, `"new"`}, []string{"null"}},
	{"a lost write cannot take effect before its start", `
		5 6 SET k late => ?
		1 2 GET k`, []string{"null"}, []string{`"late"`}},
	{"an unknown write takes effect at most once", `
		1 2 APPEND k a => -UNKNOWN the write timed out
		3 4 GET k => "a"
		5 6 APPEND k b`, []string{"2"}, []string{"1", "3"}},
	{"a refused write has no effect", `
		1 2 SET k a => -CLUSTERDOWN no leader
		3 4 GET k`, []string{"null"}, []string{`"a"`}},
	{"SET NX succeeds once per deletion", `
		1 2 SET k a GET => null
		3 4 GETDEL k => "a"
		5 8 SET k b NX => "OK"
		6 7 SET k c NX`, []string{"null"}, []string{`"OK"`}},
	{"IDs increase", oneEntry + `
		5 6 XADD s * v b`, []string{`"5-1"`, `"10-0"`}, []string{`"5-0"`, `"4-9"`, `"0-0"`, "null"}},
	{"concurrent entries are ordered by ID", `
		1 4 XADD s * v a => "6-0"
		2 3 XADD s * v b => "5-0"
		5 6 XREVRANGE s + - COUNT 1`, []string{`[["6-0", ["v", "a"]]]`}, []string{`[["5-0", ["v", "b"]]]`, "[]"}},
	{"XLEN counts acknowledged entries and perhaps lost ones", oneEntry + `
		5 6 XADD s * v b => ?
		7 8 XLEN s`, []string{"1", "2"}, []string{"0", "3"}},
	{"a lost XADD gets an ID in order", oneEntry + `
		5 6 XADD s * v b => ?
		7 8 XREAD COUNT 9 STREAMS s 5-0`,
		[]string{"null", `[["s", [["7-0", ["v", "b"]]]]]`},
		[]string{`[["s", [["4-0", ["v", "b"]]]]]`, `[["s", [["5-0", ["v", "a"]]]]]`}},
	{"an entry keeps its ID", `
		1 2 XADD s * v a => ?
		3 4 XRANGE s - + => [["5-0", ["v", "a"]]]
		5 6 XRANGE s - +`, []string{`[["5-0", ["v", "a"]]]`}, []string{`[["6-0", ["v", "a"]]]`, "[]"}},
	{"a poll is not empty while an entry waits", oneEntry + `
		5 6 XREADGROUP GROUP g ann COUNT 9 BLOCK 1 STREAMS s >`,
		[]string{`[["s", [["5-0", ["v", "a"]]]]]`}, []string{"null", "-NOGROUP"}},
	{"a group is created once", oneEntry + `
		5 6 XGROUP CREATE s g 0 MKSTREAM`, []string{"-BUSYGROUP exists"}, []string{`"OK"`}},
	{"an entry is delivered once", onePending + `
		7 8 XREADGROUP GROUP g bob COUNT 9 STREAMS s >`, []string{"null"}, []string{`[["s", [["5-0", ["v", "a"]]]]]`}},
	{"a lost delivery may leave the entry pending", oneEntry + `
		5 6 XREADGROUP GROUP g ann COUNT 9 STREAMS s > => ?
		7 8 XPENDING s g - + 9`, []string{"[]", `[["5-0", "ann", 3, 1]]`}, []string{`[["5-0", "bob", 3, 1]]`}},
	{"a claim changes the owner and counts a delivery", onePending + `
		7 8 XCLAIM s g bob 0 5-0 => [["5-0", ["v", "a"]]]
		9 10 XPENDING s g - + 9`,
		[]string{`[["5-0", "bob", 0, 2]]`}, []string{`[["5-0", "ann", 0, 2]]`, `[["5-0", "bob", 0, 1]]`, "[]"}},
	{"an acknowledgement is final", onePending + `
		7 8 XACK s g 5-0 => 1
		9 10 XCLAIM s g bob 0 5-0 => []
		11 12 XACK s g 5-0`, []string{"0"}, []string{"1"}},
}

func TestOnlyLinearizableHistoriesPass(t *testing.T) {
	for _, c := range cases {
		for _, reply := range c.right {
			t.Run(c.name+"/"+reply, func(t *testing.T) {
				expect(t, 0, `"linearizable"`, writeHistory(t, c.history+" => "+reply))
			})
		}
		for _, reply := range c.wrong {
			t.Run(c.name+"/"+reply, func(t *testing.T) {
				expect(t, 1, `"not-linearizable"`, writeHistory(t, c.history+" => "+reply))
			})
		}
	}
}

// `chaos --faults late-replies` recorded this trial on release 0.1.2. Its redirects are left out.
func TestTheStaleReadOfADeposedLeaderIsNamedAndDrawn(t *testing.T) {
	pages := t.TempDir()
	expect(t, 1, `"culprit":"GET {late:2378394734}string`, "-html", pages, "testdata/deposed-leader.jsonl")
	if written, _ := filepath.Glob(filepath.Join(pages, "*.html")); len(written) != 1 {
		t.Errorf("want one page, got %q", written)
	}
}

func TestAnExpiredTimeLimitIsAFailure(t *testing.T) {
	// To reject the read, the checker has to try every order of the lost writes.
	var history strings.Builder
	for n := range 30 {
		fmt.Fprintf(&history, "1 2 APPEND k %d, => ?\n", n)
	}
	history.WriteString(`3 4 GET k => "other"`)
	expect(t, 1, `"undecided"`, "-timeout", "20ms", writeHistory(t, history.String()))
}

func TestAHistoryThatCannotBeCheckedIsAnError(t *testing.T) {
	for history, message := range map[string]string{
		"1 2 GET k => -MOVED 1 host:1":            "no operation",
		"1 2 LPUSH k a => 1":                      "no model",
		"1 2 GET k":                               "is required",
		"2 1 GET k => null":                       "ends before it starts",
		"1 2 GET k => null \n 3 4 XLEN k => 0":    "as a string and as a stream",
		"1 2 XREAD COUNT 1 STREAMS s $ => null\n": "no model",
	} {
		expect(t, 2, message, writeHistory(t, history))
	}
}
