package checkup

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

// Report returns what `resilver doctor --report` prints: versions, server variables and this node's latest
// clone. It returns nil if mysqld does not respond.
func (c Local) Report(facts doctor.Facts, history []model.Record) *admin.Report {
	if !facts.Server.Reachable || facts.Settings == nil {
		return nil
	}
	report := &admin.Report{
		Resilver: c.Version,
		System:   osDescription(),
		Manager:  c.Config.MySQL.Service.Kind,
		Server:   strings.TrimSpace(facts.Settings["version"] + " " + facts.Settings["version_comment"]),
		Settings: doctor.ReportedVariables(facts.Settings),
	}

	i := slices.IndexFunc(history, func(r model.Record) bool {
		return r.Node == c.Config.Node.Name && r.Outcome != "" && !r.IsRestoreTest() && (r.TestsCloning() || r.HasStep(state.StepStage))
	})
	if i >= 0 {
		clone := history[i]
		report.Copy = &admin.ReportedCopy{
			Trigger: clone.Trigger,
			Method:  clone.Method,
			Outcome: clone.Outcome,
			Bytes:   clone.Bytes,
			Steps:   clone.Steps,
		}
	}
	return report
}

// osDescription returns the name of the Linux distribution, the kernel release and the architecture.
func osDescription() string {
	distribution := ""
	osRelease, _ := os.ReadFile("/etc/os-release") // without the file, the distribution is omitted
	lines := bufio.NewScanner(bytes.NewReader(osRelease))
	for lines.Scan() {
		if value, ok := strings.CutPrefix(lines.Text(), "PRETTY_NAME="); ok {
			distribution = strings.Trim(value, `"'`) + ", "
		}
	}

	var uts unix.Utsname
	_ = unix.Uname(&uts) // fails only for an invalid pointer
	return distribution + "Linux " + unix.ByteSliceToString(uts.Release[:]) + " " + unix.ByteSliceToString(uts.Machine[:])
}
