package main

import (
	"strconv"
	"strings"
)

// arguments are the words of a command that matched the placeholders of a pattern.
type arguments struct {
	key, group, consumer, value string
	id                          entryID
	count                       int
}

// A rule describes one form of a command, for keys with the state S.
type rule[S state] struct {
	// pattern has literal words and the placeholders <key>, <group>, <consumer>, <value>, <id>, <count> and <ms>.
	pattern  string
	readOnly bool
	// run returns the next state and the expected reply.
	run func(before S, a arguments) (S, any)
}

// parser returns the parse function of a keyKind. accept compares an actual reply with the expected one, and may
// refine the state with what the reply reveals.
func parser[S state](rules []rule[S], accept func(after S, expected, actual any) (S, bool)) func([]string) *command {
	return func(words []string) *command {
		for _, r := range rules {
			a, ok := matchPattern(strings.Fields(r.pattern), words)
			if !ok {
				continue
			}
			step := func(before state, reply any) (state, bool) {
				after, expected := r.run(before.(S), a)
				if _, isUnknown := reply.(unknownOutcome); isUnknown {
					return after, true
				}
				return accept(after, expected, reply)
			}
			return &command{key: a.key, readOnly: r.readOnly, step: step}
		}
		return nil
	}
}

func matchPattern(pattern, words []string) (arguments, bool) {
	var a arguments
	if len(pattern) != len(words) {
		return a, false
	}
	for i, word := range words {
		ok := true
		switch pattern[i] {
		case "<key>":
			a.key = word
		case "<group>":
			a.group = word
		case "<consumer>":
			a.consumer = word
		case "<value>":
			a.value = word
		case "<id>":
			a.id, ok = parseID(word)
		case "<count>":
			a.count, ok = parsePositive(word)
		case "<ms>":
			_, ok = parsePositive(word)
		default:
			ok = word == pattern[i]
		}
		if !ok {
			return a, false
		}
	}
	return a, true
}

func parsePositive(word string) (int, bool) {
	n, err := strconv.Atoi(word)
	return n, err == nil && n > 0
}

// integer returns an integer reply as encoding/json decodes it.
func integer(n int) any {
	return float64(n)
}
