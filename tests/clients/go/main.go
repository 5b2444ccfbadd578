// Runs Go libraries at their default options for ops/drills/libraries. ops/lib/library_programs.py describes the protocol.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
)

// A library's client in one mode. It stays open through all phases.
type client interface {
	scenarios() []scenario
	// write stores a value under a key, or submits it as a job.
	write(key, value string) error
	// stored returns the values that write has stored under the key. It may include those of other keys.
	stored(key string) []string
}

// A scenario panics if it fails. It gets a name that no other run uses.
type scenario struct {
	name string
	run  func(name string)
}

type result struct {
	Library      string  `json:"library"`
	Mode         string  `json:"mode"`
	Scenario     string  `json:"scenario"`
	Failure      string  `json:"failure"`
	Errors       int     `json:"errors"`
	StallSeconds float64 `json:"stall_seconds"`
}

type runner struct {
	library, mode string
	client        client
	writer        *writer
}

var (
	ctx = context.Background()
	// Each library's file registers its constructor here.
	libraries = map[string]func(mode, name string) client{}
	target    struct {
		Libraries, Modes, Cluster, Sentinels, Tags []string
		Plain, MasterName, StreamSetting           string
		Database                                   int
		Receipts                                   bool
	}
	output = log.New(os.Stdout, "", 0)
)

func main() {
	check(json.Unmarshal([]byte(os.Args[1]), &target))
	var runners []*runner
	for _, library := range target.Libraries {
		for _, mode := range target.Modes {
			runners = append(runners, &runner{library: library, mode: mode})
		}
	}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		var step, phase string
		must(fmt.Sscan(input.Text(), &step, &phase))
		var running sync.WaitGroup
		for _, r := range runners {
			running.Go(func() { r.run(step, phase) })
		}
		running.Wait()
		output.Print("done")
	}
}

func (r *runner) run(step, phase string) {
	name := fmt.Sprintf("%s:%s:%s", r.library, r.mode, phase)
	switch {
	case step == "connect":
		r.report("connect", func(*result) { r.client = libraries[r.library](r.mode, name) })
	case r.client == nil:
		// The failure to connect has been reported.
	case step == "check":
		for _, s := range r.client.scenarios() {
			r.report(s.name, func(*result) { s.run(name + ":" + s.name) })
		}
	case step == "write":
		r.writer = startWriter(r.client, keys(name))
	case step == "verify":
		r.report("writes", r.writer.verify)
	}
}

func (r *runner) report(scenario string, run func(*result)) {
	outcome := result{Library: r.library, Mode: r.mode, Scenario: scenario}
	defer func() {
		if failure := recover(); failure != nil {
			outcome.Failure = fmt.Sprint(failure)
		}
		output.Print(string(must(json.Marshal(outcome))))
	}()
	run(&outcome)
}

// keys returns at least one key for each shard.
func keys(name string) []string {
	var all []string
	for _, tag := range target.Tags {
		all = append(all, name+":{"+tag+"}")
	}
	return all
}

// tagIndex returns the position of a key in the result of keys.
func tagIndex(key string) int {
	return slices.IndexFunc(target.Tags, func(tag string) bool { return strings.HasSuffix(key, "{"+tag+"}") })
}
