package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"resilver/config"
	"resilver/config/size"
	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

func (a *app) doctorCommand() *cobra.Command {
	var configFile string
	var showPassed, report bool
	c := &cobra.Command{
		Use:     "doctor",
		GroupID: "monitoring",
		Args:    cobra.NoArgs,
		Short:   "Check this node and its connections to the others, and show how to fix each problem",
		Long:    doctorHelp,
		RunE: func(c *cobra.Command, _ []string) error {
			if report {
				return a.printCompatibilityReport(c.Context(), cmp.Or(configFile, defaultConfig))
			}
			return a.runDoctor(c.Context(), configFile, showPassed)
		},
	}

	c.Flags().StringVar(&configFile, "config", "",
		"configuration file to check; defaults to the running sidecar's, or "+defaultConfig)
	c.Flags().BoolVar(&showPassed, "all", false, "also show the checks that passed")
	c.Flags().BoolVar(&report, "report", false,
		"print a compatibility report to share: versions, settings and the result of the last clone, without names or data")
	return c
}

// doctorOutput is the JSON of doctor.
type doctorOutput struct {
	Node     string          `json:"node"`
	OK       bool            `json:"ok"`
	Findings []admin.Finding `json:"findings" api:"always"`
}

// runDoctor checks this node and prints the findings. If configFile is empty, it checks the file that the sidecar was
// started with. It returns a reportedError if a problem prevents healing this node.
func (a *app) runDoctor(ctx context.Context, configFile string, showPassed bool) error {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()

	response, sidecarErr := a.fetchDoctorResult(ctx, cmp.Or(configFile, defaultConfig))
	configFile = cmp.Or(configFile, response.Config, defaultConfig)

	findings, node := checkConfigFile(configFile)
	if sidecarErr != nil {
		findings = append(findings, checkStateDir(configFile)...)
	}
	findings = append(findings, checkSidecar(ctx, sidecarErr)...)
	findings = append(findings, checkFenceUnit(ctx, configFile)...)
	findings = append(findings, response.Findings...).Sorted()

	out := doctorOutput{Node: cmp.Or(response.Node, node), OK: findings.OK(), Findings: findings}
	if a.wantsJSON() {
		if err := a.printJSON(out); err != nil {
			return err
		}
	} else {
		printDoctorResult(a.Stdout, out, showPassed)
	}

	if !out.OK {
		return reportedError{errors.New("a problem prevents resilver from healing this node")}
	}
	return nil
}

// fetchDoctorResult asks the sidecar to run its checks. It uses the admin socket in configFile, unless --socket names
// another one.
func (a *app) fetchDoctorResult(ctx context.Context, configFile string) (admin.Doctor, error) {
	socket := a.socket
	cfg, err := config.LoadFile(configFile)
	if err == nil && socket == defaultSocket {
		socket = cfg.Admin.Socket
	}

	client, err := admin.Dial(socket)
	if err != nil {
		return admin.Doctor{}, err
	}
	return client.Doctor(ctx)
}

// printDoctorResult prints a line for each finding with its fix below it, and then a summary.
func printDoctorResult(w io.Writer, result doctorOutput, showPassed bool) {
	labels := map[model.Verdict]string{model.Fail: "FAIL", admin.Warn: "WARN", model.Pass: "ok"}
	count := map[model.Verdict]int{}

	for _, finding := range result.Findings {
		count[finding.Verdict]++
		if finding.Verdict == model.Pass && !showPassed {
			continue
		}
		safeFprintf(w, "%-4s  %s: %s\n", labels[finding.Verdict], finding.ID, finding.Text)
		printFix(w, finding.Hint)
	}

	passedText := fmt.Sprintf("%d checks passed", count[model.Pass])
	if !showPassed {
		passedText += " (--all shows them)"
	}
	safeFprintf(w, "%s: %s; %s\n", cmp.Or(result.Node, "this node"), problemCountText(count[model.Fail], count[admin.Warn]), passedText)
}

// problemCountText summarises the number of failed checks and warnings.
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

// printCompatibilityReport prints the output of `doctor --report`: versions, server settings, and the result of the
// last clone. The report contains no names or data, so it is safe to share.
func (a *app) printCompatibilityReport(ctx context.Context, configFile string) error {
	ctx, cancel := context.WithTimeout(ctx, planTimeout)
	defer cancel()

	response, err := a.fetchDoctorResult(ctx, configFile)
	if err != nil {
		return err
	}

	report := response.Report
	switch {
	case report == nil:
		return errors.New("mysqld does not respond, or this is an arbiter: run `resilver doctor` for details")
	case a.wantsJSON():
		return a.printJSON(report)
	}

	a.printf("server: %s\nresilver: %s, service manager %s\nsystem: %s\n",
		report.Server, report.Resilver, report.Manager, report.System)
	for _, name := range slices.Sorted(maps.Keys(report.Settings)) {
		a.printf("%s = %s\n", name, report.Settings[name])
	}

	if report.Copy == nil {
		a.printf("no clone yet: run `resilver drill --follow` on a replica to test one without changing its data\n")
		return nil
	}
	a.printf("%s using %s: %s, %s\n", report.Copy.Trigger, orDash(report.Copy.Method), report.Copy.Outcome, size.Text(report.Copy.Bytes))
	for _, step := range report.Copy.Steps {
		a.printf("  %s: %.1f s\n", step.Name, step.Seconds)
	}
	return nil
}
