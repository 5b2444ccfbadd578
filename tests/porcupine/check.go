package main

import (
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

type verdict string

const (
	linearizable    verdict = "linearizable"
	notLinearizable verdict = "not-linearizable"
	// undecided means that the time limit expired. It is a failure.
	undecided verdict = "undecided"
)

// A result is the line of output for one key.
type result struct {
	Key        string  `json:"key"`
	Operations int     `json:"operations"`
	Verdict    verdict `json:"verdict"`
	// Culprit is the first operation that the longest valid order cannot include, and Start is its start.
	Culprit string `json:"culprit,omitempty"`
	Start   int64  `json:"start,omitempty"`
}

// check decides one partition. If it is not linearizable and pages names a directory, it writes an HTML page there.
func check(part *partition, timeout time.Duration, pages string) (result, error) {
	model := newModel(part.kind)
	r := result{Key: part.key, Operations: len(part.operations), Verdict: undecided}
	switch porcupine.CheckOperationsTimeout(model, part.operations, timeout) {
	case porcupine.Ok:
		r.Verdict = linearizable
	case porcupine.Illegal:
		r.Verdict = notLinearizable
		// Collecting the partial orders is slow, so only a failure pays for it.
		_, info := porcupine.CheckOperationsVerbose(model, part.operations, timeout)
		culprit := findCulprit(part.operations, info.PartialLinearizations()[0])
		r.Culprit, r.Start = describe(culprit.Input, culprit.Output), culprit.Call
		if pages != "" {
			return r, porcupine.VisualizePath(model, info, filepath.Join(pages, url.QueryEscape(part.key)+".html"))
		}
	}
	return r, nil
}

func newModel(kind *keyKind) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return kind.empty },
		Step: func(before, input, reply any) (bool, any) {
			after, ok := input.(*command).step(before.(state), reply)
			return ok, after
		},
		Equal:             func(a, b any) bool { return a.(state).equal(b.(state)) },
		DescribeOperation: describe,
	}
}

func describe(input, reply any) string {
	if _, isUnknown := reply.(unknownOutcome); isUnknown {
		reply = "unknown"
	}
	return fmt.Sprintf("%s => %v", input.(*command).text, reply)
}

// findCulprit returns the operation that ends first among those that the longest of the partial orders lacks.
func findCulprit(operations []porcupine.Operation, orders [][]int) porcupine.Operation {
	var longest []int
	for _, order := range orders {
		if len(order) > len(longest) {
			longest = order
		}
	}
	var culprit porcupine.Operation
	for index, operation := range operations {
		if !slices.Contains(longest, index) && (culprit.Input == nil || operation.Return < culprit.Return) {
			culprit = operation
		}
	}
	return culprit
}
