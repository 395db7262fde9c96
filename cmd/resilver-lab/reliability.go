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
		Short: "Tell what came of rebuilds in which something died, from the results of make chaos and of the model",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if from == "" {
				return usageError{fmt.Errorf("no --from: name the file of results that make chaos writes, .lab/chaos.jsonl")}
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
	cmd.Flags().StringVar(&from, "from", "", "the file of results that make chaos writes")
	cmd.Flags().StringVar(&model, "model", "", "the result of the modelled rebuilds (default: crash.json beside the file of results)")
	cmd.Flags().StringVar(&markdown, "markdown", "", "write the page of reliability to this file, not to stdout")
	return cmd
}
