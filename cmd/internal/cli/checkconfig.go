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
		Use: "check-config FILE", GroupID: "setup", Args: cobra.ExactArgs(1),
		Short: "Validate a configuration file and list all its problems",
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

// loadAndCheckConfig reads a configuration as a sidecar does that starts by it, and looks at its
// certificates. The error has what more checks find, too; warnings are none.
func loadAndCheckConfig(file string, more ...config.Check) (cfg *config.Config, warnings config.Problems, err error) {
	var unread config.Problems
	cfg, err = config.LoadFile(file, append(more, sidecar.Check, func(cfg *config.Config) (found config.Problems) {
		found, unread = sidecar.CheckCertificates(cfg)
		return found
	})...)
	if err != nil {
		return nil, nil, err
	}
	return cfg, append(cfg.Warnings(), unread...), nil
}

// expiredCertificateWarnings returns warnings, not problems, because the sidecar starts with an expired certificate.
func expiredCertificateWarnings(cfg *config.Config) (warnings config.Problems) {
	for _, found := range checkCertificates(cfg, time.Now()) {
		if found.Verdict == model.Fail {
			warnings = append(warnings, cfg.Problem("cluster.tls.cert", found.Text, found.Hint))
		}
	}
	return warnings
}

// checkConfig prints problems and warnings as FILE:LINE:COL lines, as editors
// understand them.
func (a *app) checkConfig(file string) error {
	cfg, warnings, err := loadAndCheckConfig(file)
	if err == nil {
		warnings = append(warnings, expiredCertificateWarnings(cfg)...)
	}
	problems, judged := errors.AsType[config.Problems](err)
	if err != nil && !judged {
		return &usageError{hintIfNotExist(err, "specify the file to check, such as "+defaultConfig)}
	}
	out := checkConfigOutput{File: file, OK: err == nil, Problems: append(config.Problems{}, problems...), Warnings: append(config.Problems{}, warnings...)}
	if a.wantsJSON() {
		if err := a.printJSON(out); err != nil {
			return err
		}
	} else {
		for _, w := range out.Warnings {
			safeFprintf(a.Stderr, "%s (warning)\n", w)
		}
		for _, p := range out.Problems {
			safeFprintf(a.Stderr, "%s\n", p)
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
