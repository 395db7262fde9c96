package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/procfs"

	"resilver/cmd/resilver-lab/lab"
)

// measureIdleSidecars measures the sidecars of an idle cluster at the default probe interval. It records the highest
// memory and CPU use among them, because one of them is the Raft leader.
func (tb *testbed) measureIdleSidecars(ctx context.Context) error {
	tb.logf("idle for %s", tb.Idle)
	if err := tb.waitUntilSettled(ctx); err != nil {
		return err
	}

	before, err := tb.readSidecarUsage()
	if err != nil {
		return err
	}
	start := time.Now()
	statementsPerProbe, err := tb.measureStatementsPerProbe(ctx, tb.Idle)
	if err != nil {
		return err
	}
	elapsed := time.Since(start)
	after, err := tb.readSidecarUsage()
	if err != nil {
		return err
	}

	var residentBytes, anonymousBytes, cpuPercent float64
	for node, usage := range after {
		residentBytes = max(residentBytes, usage.residentBytes)
		anonymousBytes = max(anonymousBytes, usage.anonymousBytes)
		cpuPercent = max(cpuPercent, (usage.cpuSeconds-before[node].cpuSeconds)/elapsed.Seconds()*100)
	}

	tb.recordValue(idleRSS, residentBytes/1e6)
	tb.recordValue(idleAnon, anonymousBytes/1e6)
	tb.recordValue(idleCPU, cpuPercent)
	tb.recordValue(idleStatements, statementsPerProbe)
	return nil
}

// processUsage is the memory and CPU use of a process.
type processUsage struct {
	residentBytes  float64
	anonymousBytes float64
	cpuSeconds     float64 // since the process started
}

func readProcessUsage(pid int) (processUsage, error) {
	process, err := procfs.NewProc(pid)
	if err != nil {
		return processUsage{}, fmt.Errorf("read process statistics: %w", err)
	}
	memory, err := process.ProcSMapsRollup()
	if err != nil {
		return processUsage{}, fmt.Errorf("read process statistics: %w", err)
	}
	stat, err := process.Stat()
	if err != nil {
		return processUsage{}, fmt.Errorf("read process statistics: %w", err)
	}

	return processUsage{
		residentBytes:  float64(memory.Rss),
		anonymousBytes: float64(memory.Anonymous),
		cpuSeconds:     stat.CPUTime(),
	}, nil
}

func (tb *testbed) readSidecarUsage() (map[*lab.Node]processUsage, error) {
	byNode := map[*lab.Node]processUsage{}
	for _, node := range tb.cluster.Nodes {
		usage, err := readProcessUsage(node.PID(lab.Sidecar))
		if err != nil {
			return nil, fmt.Errorf("measure the sidecar on %s: %w", node.Name, err)
		}
		byNode[node] = usage
	}
	return byNode, nil
}

const (
	// sidecarAccount is the database account of the lab's sidecars.
	sidecarAccount = "resilver"
	// probeStartPattern is a LIKE pattern for the beginning of each probe's first statement.
	probeStartPattern = "SELECT @@GLOBAL.server\\_id AS"
)

// measureStatementsPerProbe enables the replica's general log for the given duration. It returns the number of
// statements that the sidecar ran, including those outside of probes, divided by the number of probes.
func (tb *testbed) measureStatementsPerProbe(ctx context.Context, duration time.Duration) (float64, error) {
	replica := tb.replica
	if err := replica.ExecSQL(ctx, "SET GLOBAL log_output='TABLE'", "SET GLOBAL general_log=ON"); err != nil {
		return 0, err
	}
	if err := lab.Sleep(ctx, duration); err != nil {
		return 0, err
	}
	if err := replica.ExecSQL(ctx, "SET GLOBAL general_log=OFF"); err != nil {
		return 0, err
	}

	statements, err := tb.countLoggedStatements(ctx, "%")
	if err != nil {
		return 0, err
	}
	probes, err := tb.countLoggedStatements(ctx, probeStartPattern+"%")
	if err != nil {
		return 0, err
	}
	if probes == 0 {
		return 0, fmt.Errorf("mysqld on %s logged no probe within %s", replica.Name, duration)
	}
	return statements / probes, nil
}

// countLoggedStatements counts the sidecar's statements in the replica's general log that match a LIKE pattern.
func (tb *testbed) countLoggedStatements(ctx context.Context, pattern string) (float64, error) {
	const query = "SELECT COUNT(*) FROM mysql.general_log WHERE command_type IN ('Query', 'Execute')" +
		" AND user_host LIKE ? AND argument LIKE ?"
	return queryNumber(ctx, tb.replica, query, sidecarAccount+"[%", pattern)
}
