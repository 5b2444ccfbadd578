package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
)

// A call is one line of a history. It has one of Reply, Error and Lost.
type call struct {
	Client int `json:"client"`
	// Start and End are microseconds on one monotonic clock.
	Start   int64    `json:"start"`
	End     int64    `json:"end"`
	Command []string `json:"command"`
	// Reply is a RESP2 value: null, a string, a number, or an array of those.
	Reply json.RawMessage `json:"reply"`
	Error string          `json:"error"`
	// Lost says why no reply arrived.
	Lost string `json:"lost"`
}

// A partition holds the operations on one key. A history is linearizable if each of its partitions is.
type partition struct {
	key        string
	kind       *keyKind
	operations []porcupine.Operation
}

// A keyKind is a data type with its commands.
type keyKind struct {
	name  string
	empty state
	// parse returns nil for a command that the model of this type lacks.
	parse func(words []string) *command
}

// A state is the value of one key. It is never modified.
type state interface {
	equal(other state) bool
}

// A command is the input of an operation.
type command struct {
	key      string
	text     string
	readOnly bool
	// step runs the command, and reports whether it can have this reply.
	step func(before state, reply any) (after state, ok bool)
}

// An errorReply is the first word of an error that depends on the data, such as NOGROUP.
type errorReply string

// unknownOutcome is the reply of a command that may take effect at any time after its start, or never.
type unknownOutcome struct{}

var kinds = []*keyKind{&stringKind, &streamKind}

// These errors promise that the command had no effect. If it had one, a later reply contradicts the model.
var refusals = []string{"MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING", "BUSY", "OOM"}

func readHistory(input io.Reader) ([]*partition, error) {
	calls, err := readCalls(input)
	if err != nil {
		return nil, err
	}
	var end int64
	for _, c := range calls {
		end = max(end, c.End)
	}
	var partitions []*partition
	byKey := map[string]*partition{}
	for index, c := range calls {
		kind, command := parseCommand(c.Command)
		if command == nil {
			return nil, fmt.Errorf("call %d: no model for %q", index+1, c.Command)
		}
		reply, err := c.outcome()
		if err != nil {
			return nil, fmt.Errorf("call %d: %w", index+1, err)
		}
		operation := porcupine.Operation{ClientId: c.Client, Input: command, Call: c.Start, Output: reply, Return: c.End}
		if word, isError := reply.(errorReply); isError && slices.Contains(refusals, string(word)) {
			continue
		}
		if _, isUnknown := reply.(unknownOutcome); isUnknown {
			if command.readOnly {
				continue
			}
			// Taking effect after all other operations is the same as never taking effect.
			operation.Return = end + 1
		}
		if byKey[command.key] == nil {
			byKey[command.key] = &partition{key: command.key, kind: kind}
			partitions = append(partitions, byKey[command.key])
		}
		part := byKey[command.key]
		if part.kind != kind {
			return nil, fmt.Errorf("call %d: %s is used as a %s and as a %s", index+1, part.key, part.kind.name, kind.name)
		}
		part.operations = append(part.operations, operation)
	}
	if len(partitions) == 0 {
		return nil, errors.New("the history has no operation to check")
	}
	return partitions, nil
}

func readCalls(input io.Reader) ([]call, error) {
	decoder := json.NewDecoder(input)
	decoder.DisallowUnknownFields()
	var calls []call
	for {
		var c call
		switch err := decoder.Decode(&c); {
		case err == io.EOF:
			return calls, nil
		case err != nil:
			return nil, fmt.Errorf("call %d: %w", len(calls)+1, err)
		case c.End < c.Start:
			return nil, fmt.Errorf("call %d ends before it starts", len(calls)+1)
		}
		calls = append(calls, c)
	}
}

func parseCommand(words []string) (*keyKind, *command) {
	for _, kind := range kinds {
		if command := kind.parse(words); command != nil {
			command.text = strings.Join(words, " ")
			return kind, command
		}
	}
	return nil, nil
}

func (c call) outcome() (any, error) {
	word, _, _ := strings.Cut(c.Error, " ")
	switch {
	case c.Lost != "" || word == "UNKNOWN":
		return unknownOutcome{}, nil
	case c.Error != "":
		return errorReply(word), nil
	case c.Reply == nil:
		return nil, errors.New(`one of "reply", "error" and "lost" is required`)
	}
	var reply any
	err := json.Unmarshal(c.Reply, &reply)
	return reply, err
}
