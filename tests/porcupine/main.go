// Command porcupine checks that a history of Redis commands is linearizable, with the Porcupine checker.
//
// It reads the commands and replies as they were sent, and shares no code with Weir or its other checks. history.go
// describes the input. The output has one JSON line per key.
//
// The exit status is 0 if every key is linearizable, 1 if one is not or could not be decided in time, and 2 for
// input that cannot be checked.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"time"
)

func main() {
	os.Exit(run(os.Args[1:], os.Stdout, os.Stderr))
}

func run(arguments []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet("porcupine", flag.ContinueOnError)
	flags.SetOutput(stderr)
	timeout := flags.Duration("timeout", 30*time.Second, "time limit per key")
	pages := flags.String("html", "", "directory for a visualization of each key that is not linearizable")
	if flags.Parse(arguments) != nil {
		return 2
	}
	if flags.NArg() != 1 {
		fmt.Fprintln(stderr, "usage: porcupine [-timeout DURATION] [-html DIRECTORY] HISTORY.jsonl")
		return 2
	}
	passed, err := checkFile(flags.Arg(0), *timeout, *pages, json.NewEncoder(stdout))
	switch {
	case err != nil:
		fmt.Fprintln(stderr, "porcupine:", err)
		return 2
	case !passed:
		return 1
	}
	return 0
}

func checkFile(path string, timeout time.Duration, pages string, output *json.Encoder) (bool, error) {
	file, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer file.Close()
	partitions, err := readHistory(file)
	if err != nil {
		return false, fmt.Errorf("%s: %w", path, err)
	}
	passed := true
	for _, partition := range partitions {
		result, err := check(partition, timeout, pages)
		if err != nil {
			return false, err
		}
		if err := output.Encode(result); err != nil {
			return false, err
		}
		passed = passed && result.Verdict == linearizable
	}
	return passed, nil
}
