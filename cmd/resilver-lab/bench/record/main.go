// Command record is the step of `make bench` that saves a run for the manual. It reads the output of `resilver-lab
// bench -o json` from its first argument and writes a summary to its second. Of this module it imports only package
// bench.
package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/google/renameio/v2"

	"resilver/cmd/resilver-lab/bench"
)

func main() {
	if err := record(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "record:", err)
		os.Exit(1)
	}
}

func record(args []string) error {
	if len(args) != 2 {
		return errors.New("expected two files: the output of bench -o json, and the file to write")
	}
	text, err := os.ReadFile(args[0])
	if err != nil {
		return err
	}
	results, err := bench.Read(text)
	if err != nil {
		return fmt.Errorf("read %s: %w", args[0], err)
	}
	if text, err = bench.Record(results); err != nil {
		return err
	}
	return renameio.WriteFile(args[1], text, 0o644)
}
