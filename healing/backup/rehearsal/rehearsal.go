package rehearsal

import (
	"resilver/healing/backup"
	"resilver/healing/node/mysqld"
	"resilver/healing/node/sandbox"
	"resilver/watchdog/series"
)

// Rehearsal is one run. Call [Rehearsal.CheckOptions] and then [Rehearsal.CheckData], and read the report.
type Rehearsal struct {
	Report

	live    mysqld.LastSeen
	newer   sandbox.ServeOptions
	current *sandbox.ServeOptions
	say     func(format string, args ...any)

	// nodeOptions are the node's options that the new server has not rejected. They are nil if they are unknown.
	nodeOptions []string
	// presentOptions are those that the node's own server reads.
	presentOptions []string
	// newerValues has every option that the new binary lists.
	newerValues map[string]string
}

// New prepares the upgrade of the backup m with the server newer. current is a server of the backup's series, and may be
// nil. live is this host's mysqld, or the zero value. say announces each step.
func New(m *backup.Manifest, newer sandbox.ServeOptions, current *sandbox.ServeOptions, live mysqld.LastSeen, say func(string, ...any)) *Rehearsal {
	return &Rehearsal{
		Report: Report{Backup: m.ID, From: m.ServerVersion, To: newer.Version, Checked: map[string]int{},
			Problems: []Finding{}, Warnings: []Finding{}},
		live: live, newer: newer, current: current, say: say,
	}
}

// target names the new release series, such as "MariaDB 11.8".
func (r *Rehearsal) target() string {
	return series.Name(r.newer.Flavor, sandbox.VersionNumber(r.newer.Version))
}

// noteLimits lists what no rehearsal checks.
func (r *Rehearsal) noteLimits() {
	r.notChecked("the application's queries and their speed, its drivers, and SQL that stored code builds while it runs")
	r.notChecked("the other nodes' option files, and those that the new packages install or replace")
	if r.newer.Flavor == "mysql" {
		r.notChecked("the deprecations that MySQL Shell's util.checkForServerUpgrade() reports")
	}
}
