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
	if err := storeResults(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "record:", err)
		os.Exit(1)
	}
}

// storeResults converts the output of `resilver-lab bench -o json` to the compact format of bench/results. args are
// the paths of the input and the output.
func storeResults(args []string) error {
	if len(args) != 2 {
		return errors.New("expected two files: the output of bench -o json, and the file to write")
	}
	inputPath, outputPath := args[0], args[1]

	input, err := os.ReadFile(inputPath)
	if err != nil {
		return err
	}
	results, err := bench.ParseResults(input)
	if err != nil {
		return fmt.Errorf("read %s: %w", inputPath, err)
	}

	output, err := bench.EncodeForStorage(results)
	if err != nil {
		return err
	}
	return renameio.WriteFile(outputPath, output, 0o644)
}
