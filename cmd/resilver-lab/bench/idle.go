package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/procfs"

	"resilver/cmd/resilver-lab/lab"
)

// idle watches the sidecars of a cluster in which nothing happens, at the
// default probe interval, and shows the largest of the three: one of them is
// raft's leader. The server counts the statements, in its general log.
func (s *site) idle(ctx context.Context) error {
	s.say("idle for %s", s.Idle)
	if err := s.settled(ctx); err != nil {
		return err
	}
	before, err := s.sidecars()
	if err != nil {
		return err
	}
	began := time.Now()
	statements, err := s.statements(ctx, s.Idle)
	if err != nil {
		return err
	}
	took := time.Since(began)
	after, err := s.sidecars()
	if err != nil {
		return err
	}
	var rss, anonymous, cpu float64
	for n, now := range after {
		rss, anonymous = max(rss, now.rss), max(anonymous, now.anonymous)
		cpu = max(cpu, (now.cpu-before[n].cpu)/took.Seconds()*100)
	}
	s.note(idleRSS, rss/1e6)
	s.note(idleAnon, anonymous/1e6)
	s.note(idleCPU, cpu)
	s.note(idleStatements, statements)
	return nil
}

// usage is what a process uses: bytes, and processor seconds since its start.
type usage struct{ rss, anonymous, cpu float64 }

func usageOf(pid int) (usage, error) {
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
		return usage{}, fmt.Errorf("read process statistics: %w", err)
	}
	return usage{rss: float64(memory.Rss), anonymous: float64(memory.Anonymous), cpu: stat.CPUTime()}, nil
}

func (s *site) sidecars() (map[*lab.Node]usage, error) {
	all := map[*lab.Node]usage{}
	for _, n := range s.c.Nodes {
		u, err := usageOf(n.PID(lab.Sidecar))
		if err != nil {
			return nil, fmt.Errorf("measure the sidecar on %s: %w", n.Name, err)
		}
		all[n] = u
	}
	return all, nil
}

// sidecarAccount is the lab's, and variables what each probe begins with.
const (
	sidecarAccount = "resilver"
	variables      = "SELECT @@GLOBAL.server\\_id AS"
)

// statements is how many of them the replica's server took from its sidecar
// for each probe, those for other things than probes among them.
func (s *site) statements(ctx context.Context, length time.Duration) (float64, error) {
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
	all, err := s.logged(ctx, "%")
	if err != nil {
		return 0, err
	}
	probes, err := s.logged(ctx, variables+"%")
	if err != nil {
		return 0, err
	}
	if probes == 0 {
		return 0, fmt.Errorf("mysqld on %s logged no probe within %s", n.Name, length)
	}
	return all / probes, nil
}

// logged counts the statements of the sidecar that are like a pattern.
func (s *site) logged(ctx context.Context, like string) (float64, error) {
	return number(ctx, s.replica, "SELECT COUNT(*) FROM mysql.general_log WHERE command_type IN ('Query', 'Execute')"+
		" AND user_host LIKE ? AND argument LIKE ?", sidecarAccount+"[%", like)
}
