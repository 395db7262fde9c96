package cli

import (
	"errors"
	"time"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/sidecar"
	"resilver/config"
	"resilver/watchdog/model"
)

func (a *app) checkConfigCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "check-config FILE",
		GroupID: "setup",
		Args:    cobra.ExactArgs(1),
		Short:   "Validate a configuration file and list all its problems",
		RunE: func(_ *cobra.Command, args []string) error {
			return a.checkConfig(args[0])
		},
	}
}

// checkConfigOutput is the JSON of check-config.
type checkConfigOutput struct {
	File     string          `json:"file"`
	OK       bool            `json:"ok"`
	Problems config.Problems `json:"problems"`
	Warnings config.Problems `json:"warnings"`
}

// loadAndCheckConfig loads a configuration file, and runs the sidecar's startup checks and extraChecks on it. It also
// validates the certificates that the file names. The problems that these checks find are returned as err. An
// unreadable certificate file is not such a problem, and is returned among the warnings.
func loadAndCheckConfig(file string, extraChecks ...config.Check) (cfg *config.Config, warnings config.Problems, err error) {
	var unreadable config.Problems
	certificateCheck := func(cfg *config.Config) (problems config.Problems) {
		problems, unreadable = sidecar.CheckCertificates(cfg)
		return problems
	}

	cfg, err = config.LoadFile(file, append(extraChecks, sidecar.CheckConfig, certificateCheck)...)
	if err != nil {
		return nil, nil, err
	}
	return cfg, append(cfg.Warnings(), unreadable...), nil
}

// expiredCertificateWarnings returns a warning if the node's certificate or its CA has expired. These are not
// configuration errors, because the sidecar starts with an expired certificate.
func expiredCertificateWarnings(cfg *config.Config) (warnings config.Problems) {
	for _, finding := range checkCertificates(cfg, time.Now()) {
		if finding.Verdict == model.Fail {
			warnings = append(warnings, cfg.Problem("cluster.tls.cert", finding.Text, finding.Hint))
		}
	}
	return warnings
}

// checkConfig prints the problems and warnings of a configuration file, in the FILE:LINE:COL format that editors
// understand, or as JSON. It returns an error if the file has problems or cannot be read.
func (a *app) checkConfig(file string) error {
	cfg, warnings, err := loadAndCheckConfig(file)
	if err == nil {
		warnings = append(warnings, expiredCertificateWarnings(cfg)...)
	}
	problems, hasProblems := errors.AsType[config.Problems](err)
	if err != nil && !hasProblems {
		return &usageError{hintIfNotExist(err, "specify the file to check, such as "+defaultConfig)}
	}

	out := checkConfigOutput{
		File:     file,
		OK:       err == nil,
		Problems: append(config.Problems{}, problems...),
		Warnings: append(config.Problems{}, warnings...),
	}
	if a.wantsJSON() {
		if err := a.printJSON(out); err != nil {
			return err
		}
	} else {
		for _, warning := range out.Warnings {
			safeFprintf(a.Stderr, "%s (warning)\n", warning)
		}
		for _, problem := range out.Problems {
			safeFprintf(a.Stderr, "%s\n", problem)
		}
		if out.OK {
			a.printf("%s: ok\n", file)
		}
	}

	if !out.OK {
		return reportedError{err}
	}
	return nil
}
