package main

import (
	"fmt"
	"path/filepath"

	"github.com/google/renameio/v2"
	"github.com/spf13/cobra"

	"resilver/cmd/resilver-lab/chaos"
)

func reliabilityCmd() *cobra.Command {
	var chaosPath, simulationPath, markdownPath string
	cmd := &cobra.Command{
		Use:   "reliability",
		Short: "Generate the reliability page from the results of make chaos and make crash",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if chaosPath == "" {
				return usageError{fmt.Errorf("--from is required: pass the results file of `make chaos`, .lab/chaos.jsonl")}
			}
			if simulationPath == "" {
				simulationPath = filepath.Join(filepath.Dir(chaosPath), "crash.json")
			}

			page, err := renderReliabilityPage(chaosPath, simulationPath)
			if err != nil {
				return err
			}

			if markdownPath == "" {
				cmd.Print(string(page))
				return nil
			}
			return renameio.WriteFile(markdownPath, page, 0o644)
		},
	}

	cmd.Flags().StringVar(&chaosPath, "from", "", "results file written by make chaos")
	cmd.Flags().StringVar(&simulationPath, "model", "", "results file written by make crash (default: crash.json next to the --from file)")
	cmd.Flags().StringVar(&markdownPath, "markdown", "", "write the page to this file instead of stdout")
	return cmd
}

// renderReliabilityPage renders docs/reliability.md from the results files of `make chaos` and `make crash`.
func renderReliabilityPage(chaosPath, simulationPath string) ([]byte, error) {
	results, err := chaos.LoadResults(chaosPath)
	if err != nil {
		return nil, err
	}
	simulation, err := chaos.LoadSimulationSummary(simulationPath)
	if err != nil {
		return nil, err
	}
	return chaos.RenderPage(results, simulation, commandLine())
}
