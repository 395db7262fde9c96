package mysql

import (
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"resilver/watchdog/state"
	"resilver/watchdog/sys/testtier"
)

// blackholeProxy is a TCP proxy between two servers that can silently drop all traffic.
type blackholeProxy struct {
	net.Listener
	target     string
	dead       atomic.Bool // drops the traffic of the connections that were made before it was set
	goroutines sync.WaitGroup
}

func startBlackholeProxy(t *testing.T, port int) *blackholeProxy {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	out := &blackholeProxy{Listener: l, target: fmt.Sprintf("127.0.0.1:%d", port)}
	out.goroutines.Go(out.accept)
	t.Cleanup(func() { _ = l.Close(); out.goroutines.Wait() })
	return out
}

func (l *blackholeProxy) accept() {
	for {
		client, err := l.Accept()
		if err != nil {
			return
		}
		server, err := net.Dial("tcp", l.target)
		if err != nil {
			_ = client.Close()
			continue
		}
		predatesOutage := !l.dead.Load() // later connections are not affected
		pass := func(to, from net.Conn) {
			defer func() { _, _ = client.Close(), server.Close() }()
			b := make([]byte, 1<<16)
			for {
				n, err := from.Read(b)
				if err != nil {
					return
				}
				if predatesOutage && l.dead.Load() {
					continue
				}
				if _, err := to.Write(b[:n]); err != nil {
					return
				}
			}
		}
		l.goroutines.Go(func() { pass(client, server) })
		l.goroutines.Go(func() { pass(server, client) })
	}
}

// TestDeadReceiverConnectionIsDetectedAndRestarted covers a receiver that reports no problem although its connection is
// dead. The primary's GTID set reveals the stall, and reconnecting fixes it.
func TestDeadReceiverConnectionIsDetectedAndRestarted(t *testing.T) {
	testtier.Integration(t)
	for name, c := range map[string]struct {
		pair  *pair
		words *sqlSyntax
		turn  string
	}{
		"MySQL":   {&lab.pair, &mysqlSyntax, "CHANGE REPLICATION SOURCE TO SOURCE_PORT=%d"},
		"MariaDB": {mariaPair(t), &mariadbSyntax, "CHANGE MASTER TO MASTER_PORT=%d"},
	} {
		t.Run(name, func(t *testing.T) {
			p := c.pair
			p.waitHealthy(t)
			turn := func(port int) {
				p.replica.mustExec(t, c.words.stopReplica, fmt.Sprintf(c.turn, port), c.words.startReplica)
			}
			l := startBlackholeProxy(t, p.source.port)
			turn(l.Addr().(*net.TCPAddr).Port)
			defer func() { turn(p.source.port); p.waitHealthy(t) }()
			p.waitHealthy(t)

			var m state.Memory
			var s state.State
			var d state.Diagnosis
			assess := func(after time.Duration) {
				primary := p.source.server.Observe(t.Context())
				in := state.Inputs{Current: p.replica.server.Observe(t.Context()), Limits: state.Limits{MaxLag: 10 * time.Second, StableAfter: time.Second},
					View: state.View{Self: "db2", Nodes: map[string]state.NodeView{
						"db1": {Alive: true, HasReport: true, Report: state.Report{Node: "db1", ServerUUID: primary.ServerUUID, Executed: primary.Executed, Reachable: true, Writable: true}},
						"db2": {Alive: true, HasReport: true, Report: state.Report{Node: "db2", Channels: 1, SourceUUID: primary.ServerUUID}},
					}}}
				s, m = state.Assess(m, in, time.Now().Add(after))
				d = state.Diagnose("db2", s, nil)
			}
			assess(0)
			l.dead.Store(true)
			p.source.mustExec(t, "UPDATE t.a SET v=CONCAT(v, '+') WHERE id=1")
			assess(0)
			if d.Class != state.ClassHealthy {
				t.Errorf("at once: %s, %s", d.Class, d.Detail)
			}
			if assess(31 * time.Second); d.Reason != state.Stalled || s.Escalation.Remedies[0] != state.RemedyRestart {
				t.Fatalf("after half a minute: %s/%s, %s", d.Class, d.Reason, d.Detail)
			}
			if err := p.replica.server.RestartReplica(t.Context()); err != nil {
				t.Fatal(err)
			}
			p.waitHealthy(t)
			waitFor(t, "the lag to be gone after a new connection", func() bool { // MySQL shows a transaction briefly after it has finished
				assess(33 * time.Second)
				return s.Lag.Behind == 0
			})
		})
	}
}
