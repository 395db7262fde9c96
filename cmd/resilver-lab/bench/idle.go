package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/procfs"

	"resilver/cmd/resilver-lab/lab"
)

// measureIdleSidecars watches the sidecars of a cluster in which nothing happens, at the
// default probe interval, and shows the largest of the three: one of them is
// raft's leader. The server counts the statements, in its general log.
func (s *testbed) measureIdleSidecars(ctx context.Context) error {
	s.logf("idle for %s", s.Idle)
	if err := s.waitUntilSettled(ctx); err != nil {
		return err
	}
	before, err := s.readSidecarUsage()
	if err != nil {
		return err
	}
	began := time.Now()
	statements, err := s.measureStatementsPerProbe(ctx, s.Idle)
	if err != nil {
		return err
	}
	took := time.Since(began)
	after, err := s.readSidecarUsage()
	if err != nil {
		return err
	}
	var rss, anonymous, cpu float64
	for n, now := range after {
		rss, anonymous = max(rss, now.residentBytes), max(anonymous, now.anonymousBytes)
		cpu = max(cpu, (now.cpuSeconds-before[n].cpuSeconds)/took.Seconds()*100)
	}
	s.recordValue(idleRSS, rss/1e6)
	s.recordValue(idleAnon, anonymous/1e6)
	s.recordValue(idleCPU, cpu)
	s.recordValue(idleStatements, statements)
	return nil
}

// processUsage is what a process uses: bytes, and processor seconds since its start.
type processUsage struct{ residentBytes, anonymousBytes, cpuSeconds float64 }

func readProcessUsage(pid int) (processUsage, error) {
	var memory procfs.ProcSMapsRollup
	var stat procfs.ProcStat
	p, err := procfs.NewProc(pid)
	if err == nil {
		memory, err = p.ProcSMapsRollup()
	}
	if err == nil {
		stat, err = p.Stat()
	}
	if err != nil {
		return processUsage{}, fmt.Errorf("read process statistics: %w", err)
	}
	return processUsage{residentBytes: float64(memory.Rss), anonymousBytes: float64(memory.Anonymous), cpuSeconds: stat.CPUTime()}, nil
}

func (s *testbed) readSidecarUsage() (map[*lab.Node]processUsage, error) {
	all := map[*lab.Node]processUsage{}
	for _, n := range s.cluster.Nodes {
		u, err := readProcessUsage(n.PID(lab.Sidecar))
		if err != nil {
			return nil, fmt.Errorf("measure the sidecar on %s: %w", n.Name, err)
		}
		all[n] = u
	}
	return all, nil
}

// sidecarAccount is the lab's, and variables what each probe begins with.
const (
	sidecarAccount    = "resilver"
	probeStartPattern = "SELECT @@GLOBAL.server\\_id AS"
)

// measureStatementsPerProbe is how many of them the replica's server took from its sidecar
// for each probe, those for other things than probes among them.
func (s *testbed) measureStatementsPerProbe(ctx context.Context, length time.Duration) (float64, error) {
	n := s.replica
	if err := n.SQL(ctx, "SET GLOBAL log_output='TABLE'", "SET GLOBAL general_log=ON"); err != nil {
		return 0, err
	}
	if err := lab.Pause(ctx, length); err != nil {
		return 0, err
	}
	if err := n.SQL(ctx, "SET GLOBAL general_log=OFF"); err != nil {
		return 0, err
	}
	all, err := s.countLoggedStatements(ctx, "%")
	if err != nil {
		return 0, err
	}
	probes, err := s.countLoggedStatements(ctx, probeStartPattern+"%")
	if err != nil {
		return 0, err
	}
	if probes == 0 {
		return 0, fmt.Errorf("mysqld on %s logged no probe within %s", n.Name, length)
	}
	return all / probes, nil
}

// countLoggedStatements counts the statements of the sidecar that are like a pattern.
func (s *testbed) countLoggedStatements(ctx context.Context, like string) (float64, error) {
	return queryNumber(ctx, s.replica, "SELECT COUNT(*) FROM mysql.general_log WHERE command_type IN ('Query', 'Execute')"+
		" AND user_host LIKE ? AND argument LIKE ?", sidecarAccount+"[%", like)
}
