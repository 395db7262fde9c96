package sidecar

import (
	"bufio"
	"bytes"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"resilver/watchdog/admin"
	"resilver/watchdog/doctor"
	"resilver/watchdog/model"
	"resilver/watchdog/state"
)

// buildDoctorReport is what `doctor --report` prints, nil where the server does not answer.
func (s *Sidecar) buildDoctorReport(facts doctor.Facts) *admin.Report {
	if !facts.Server.Reachable || facts.Settings == nil {
		return nil
	}
	r := &admin.Report{Resilver: s.opts.Version, System: osDescription(), Manager: s.cfg.MySQL.Service.Kind,
		Server: strings.TrimSpace(facts.Settings["version"] + " " + facts.Settings["version_comment"]), Settings: doctor.ReportedVariables(facts.Settings)}
	history := s.raft.State().History
	i := slices.IndexFunc(history, func(r model.Record) bool {
		return r.Node == s.cfg.Node.Name && r.Outcome != "" && (r.IsDrill() || slices.ContainsFunc(r.Steps, func(s model.StepTime) bool { return s.Name == state.StepStage }))
	})
	if i >= 0 {
		c := history[i]
		r.Copy = &admin.ReportedCopy{Trigger: c.Trigger, Method: c.Method, Outcome: c.Outcome, Bytes: c.Bytes, Steps: c.Steps}
	}
	return r
}

// osDescription is the distribution and the kernel.
func osDescription() string {
	name := ""
	text, _ := os.ReadFile("/etc/os-release") // none is no matter
	for lines := bufio.NewScanner(bytes.NewReader(text)); lines.Scan(); {
		if value, is := strings.CutPrefix(lines.Text(), "PRETTY_NAME="); is {
			name = strings.Trim(value, `"'`) + ", "
		}
	}
	var uts unix.Utsname
	_ = unix.Uname(&uts) // fails for a bad address alone
	return name + "Linux " + unix.ByteSliceToString(uts.Release[:]) + " " + unix.ByteSliceToString(uts.Machine[:])
}
