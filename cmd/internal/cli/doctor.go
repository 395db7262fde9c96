package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"resilver/config"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

func (a *app) doctorCommand() *cobra.Command {
	var file string
	var all, report bool
	c := &cobra.Command{
		Use: "doctor", GroupID: "look", Args: cobra.NoArgs,
		Short: "Check this node and its connections to the others, and show how to fix each problem",
		Long:  doctorHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			if report {
				return a.printCompatibilityReport(c.Context(), cmp.Or(file, defaultConfig))
			}
			return a.runDoctor(c.Context(), file, all)
		},
	}
	c.Flags().StringVar(&file, "config", "", "configuration file to check; defaults to the running sidecar's, or "+defaultConfig)
	c.Flags().BoolVar(&all, "all", false, "also show the checks that passed")
	c.Flags().BoolVar(&report, "report", false, "print a compatibility report to share: versions, settings and the result of the last clone, without names or data")
	return c
}

// doctorOutput is the JSON of doctor.
type doctorOutput struct {
	Node     string          `json:"node"`
	OK       bool            `json:"ok"`
	Findings []admin.Finding `json:"findings" tell:"always"`
}

// runDoctor checks this node and prints what it finds, what is fine only if all is
// asked for. An empty file is the one that the daemon was started with. The error
// says that something keeps the node from being healed, and has been shown.
func (a *app) runDoctor(ctx context.Context, file string, all bool) error {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()
	answer, silence := a.fetchDoctorResult(ctx, cmp.Or(file, defaultConfig))
	file = cmp.Or(file, answer.Config, defaultConfig)
	found, node := checkConfigFile(file)
	if silence != nil {
		found = append(found, checkStateDir(file)...)
	}
	found = append(found, checkSidecar(ctx, silence)...)
	found = append(found, checkFenceUnit(ctx, file)...)
	found = append(found, answer.Findings...).Sorted()
	out := doctorOutput{Node: cmp.Or(answer.Node, node), OK: found.OK(), Findings: found}
	if a.wantsJSON() {
		if err := a.printJSON(out); err != nil {
			return err
		}
	} else {
		printDoctorResult(a.Stdout, out, all)
	}
	if !out.OK {
		return reportedError{errors.New("a problem prevents resilver from healing this node")}
	}
	return nil
}

// fetchDoctorResult asks the daemon, at the socket of its configuration unless another one
// was named.
func (a *app) fetchDoctorResult(ctx context.Context, file string) (admin.Doctor, error) {
	socket := a.socket
	if cfg, err := config.LoadFile(file); err == nil && socket == defaultSocket {
		socket = cfg.Admin.Socket
	}
	daemon, err := admin.Dial(socket)
	if err != nil {
		return admin.Doctor{}, err
	}
	return daemon.Doctor(ctx)
}

// printDoctorResult has a line for each finding, and one below it for what ends it.
func printDoctorResult(w io.Writer, d doctorOutput, all bool) {
	marks := map[model.Verdict]string{model.Fail: "FAIL", admin.Warn: "WARN", model.Pass: "ok"}
	count := map[model.Verdict]int{}
	for _, f := range d.Findings {
		count[f.Verdict]++
		if f.Verdict == model.Pass && !all {
			continue
		}
		safeFprintf(w, "%-4s  %s: %s\n", marks[f.Verdict], f.ID, f.Text)
		printFix(w, f.Hint)
	}
	fine := fmt.Sprintf("%d checks passed", count[model.Pass])
	if !all {
		fine += " (--all shows them)"
	}
	safeFprintf(w, "%s: %s; %s\n", cmp.Or(d.Node, "this node"), problemCountText(count[model.Fail], count[admin.Warn]), fine)
}

// problemCountText sums up what was found.
func problemCountText(fails, warnings int) string {
	text := "nothing to fix"
	if fails > 0 {
		text = fmt.Sprintf("%d to fix", fails)
	}
	switch warnings {
	case 0:
		return text
	case 1:
		return text + ", 1 warning"
	}
	return fmt.Sprintf("%s, %d warnings", text, warnings)
}
