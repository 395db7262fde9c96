package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/google/renameio/v2"
	"github.com/spf13/cobra"

	"resilver/cmd/resilver-lab/chaos"
)

func reliabilityCmd() *cobra.Command {
	var from, model, markdown string
	cmd := &cobra.Command{
		Use:   "reliability",
		Short: "Generate the reliability page from the results of make chaos and make crash",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if from == "" {
				return usageError{fmt.Errorf("--from is required: pass the results file of `make chaos`, .lab/chaos.jsonl")}
			}
			results, err := chaos.Load(from)
			if err != nil {
				return err
			}
			if model == "" {
				model = filepath.Join(filepath.Dir(from), "crash.json")
			}
			modelled, err := chaos.LoadModel(model)
			if err != nil {
				return err
			}
			page, err := chaos.Document(results, modelled, strings.Join(append([]string{"resilver-lab"}, os.Args[1:]...), " "))
			if err != nil {
				return err
			}
			if markdown == "" {
				cmd.Print(string(page))
				return nil
			}
			return renameio.WriteFile(markdown, page, 0o644)
		},
	}
	cmd.Flags().StringVar(&from, "from", "", "results file written by make chaos")
	cmd.Flags().StringVar(&model, "model", "", "results file written by make crash (default: crash.json next to the --from file)")
	cmd.Flags().StringVar(&markdown, "markdown", "", "write the page to this file instead of stdout")
	return cmd
}
