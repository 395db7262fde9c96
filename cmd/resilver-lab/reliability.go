package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/google/renameio/v2"
	"github.com/spf13/cobra"

	"resilver/cmd/resilver-lab/chaos"
)

func reliabilityCmd() *cobra.Command {
	var chaosPath, simulationPath, markdownPath string
	cmd := &cobra.Command{
		Use:   "reliability",
		Short: "Summarize the results of make chaos and make crash for the reliability page",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if chaosPath == "" {
				return usageError{fmt.Errorf("--from is required: pass the results file of `make chaos`, .lab/chaos.jsonl")}
			}
			if simulationPath == "" {
				simulationPath = filepath.Join(filepath.Dir(chaosPath), "crash.json")
			}

			section, err := renderCrashTests(chaosPath, simulationPath)
			if err != nil {
				return err
			}

			if markdownPath == "" {
				cmd.Print(string(section))
				return nil
			}

			page, err := os.ReadFile(markdownPath)
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			return renameio.WriteFile(markdownPath, chaos.ReplaceSection(page, section), 0o644)
		},
	}

	cmd.Flags().StringVar(&chaosPath, "from", "", "results file written by make chaos")
	cmd.Flags().StringVar(&simulationPath, "model", "", "results file written by make crash (default: crash.json next to the --from file)")
	cmd.Flags().StringVar(&markdownPath, "markdown", "", "write to this file instead of stdout; in the reliability page, only the section on crashes is replaced")
	return cmd
}

// renderCrashTests renders a section of docs/reliability.md from the results files of `make chaos` and `make crash`.
func renderCrashTests(chaosPath, simulationPath string) ([]byte, error) {
	results, err := chaos.LoadResults(chaosPath)
	if err != nil {
		return nil, err
	}
	simulation, err := chaos.LoadSimulationSummary(simulationPath)
	if err != nil {
		return nil, err
	}
	return chaos.RenderSection(results, simulation, commandLine())
}
