//go:build simulation

package simulation

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/simulation/machine"
	"resilver/watchdog/mysql/mysqlsim"
)

const listenForHealthChecks = "http.listen: 0.0.0.0:7375"

// A simulated socket has no descriptor to duplicate. The copy matters only when a sidecar reloads its configuration.
func init() {
	type duplicate = func(net.Listener) (net.Listener, error)
	machine.Intercept("resilver/cmd/internal/cli.duplicateListener", func(duplicate) duplicate {
		return func(listener net.Listener) (net.Listener, error) { return listener, nil }
	})
}

// primaryHealth is the answer of /primary.
type primaryHealth struct{ OK, Draining bool }

// checkPrimaryHealth asks /primary as a load balancer does. haproxyState is the header of `http-check send-state`.
func (n *Node) checkPrimaryHealth(query, haproxyState string) (health primaryHealth) {
	n.Spawn([]string{"balancer"}, func(ctx context.Context) int {
		request, _ := http.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprintf("http://%s:7375/primary?%s", n.Addr, query), nil)
		request.Header.Set("X-Haproxy-Server-State", haproxyState)
		response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
		if n.c.must(err); err == nil {
			defer response.Body.Close()
			n.c.must(json.NewDecoder(response.Body).Decode(&health))
		}
		return 0
	}).Wait()
	return health
}

// runBalancer polls /primary for a few seconds. It reports that it is done a delay after it has been told to drain.
func (n *Node) runBalancer(haproxy bool, delay time.Duration) {
	var toldAt time.Time
	for range 250 {
		done := !toldAt.IsZero() && machine.Now().Sub(toldAt) >= delay
		var told bool
		if haproxy {
			told = !n.checkPrimaryHealth("", map[bool]string{false: "UP", true: "DOWN"}[done]+"; name=writes/"+n.Name).OK
		} else {
			told = n.checkPrimaryHealth(fmt.Sprint("balancer=proxysql&drained=", done), "").Draining
		}
		if told && toldAt.IsZero() {
			toldAt = machine.Now()
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// countDisconnects runs a client that reconnects at once, and returns how often it has lost its session.
func (n *Node) countDisconnects() *int {
	count := 0
	n.Spawn([]string{"client"}, func(ctx context.Context) int {
		db := openDatabase("tcp", fmt.Sprintf("%s:%d", n.Addr, sqlPort), clientAccount, clientAccount)
		for last := 0; ; time.Sleep(20 * time.Millisecond) {
			var session int
			if db.QueryRowContext(ctx, "SELECT CONNECTION_ID()").Scan(&session) == nil && session != last {
				count += min(last, 1)
				last = session
			}
		}
	})
	time.Sleep(time.Second)
	return &count
}

// runTransaction keeps a client's transaction open for d, and then rolls it back.
func (n *Node) runTransaction(statement string, d time.Duration) {
	n.Spawn([]string{"client"}, func(ctx context.Context) int {
		db := openDatabase("tcp", fmt.Sprintf("%s:%d", n.Addr, sqlPort), clientAccount, clientAccount)
		defer db.Close()
		if tx, err := db.BeginTx(ctx, nil); err == nil {
			_, _ = tx.ExecContext(ctx, statement)
			time.Sleep(d)
			_ = tx.Rollback()
		}
		return 0
	})
}

func TestDrainDelaysTheDemotion(t *testing.T) {
	inParallel(t)
	const (
		// eventPause lies between disabling the scheduled events and announcing the switchover.
		eventPause   = time.Second
		drainTimeout = 2 * time.Second
		write, read  = "INSERT INTO shop.t (id, v) VALUES (0, 0)", "SELECT COUNT(*) FROM shop.t"
	)
	openFor := func(statement string, d time.Duration) func(*Node) {
		return func(n *Node) { n.runTransaction(statement, eventPause+d) }
	}
	balancer := func(haproxy bool, delay time.Duration) func(*Node) {
		return func(n *Node) { go n.runBalancer(haproxy, delay) }
	}

	for name, test := range map[string]struct {
		start func(*Node)
		early bool // it starts 10 s before the switchover, instead of when the events are disabled
		want  time.Duration
	}{
		"no open transaction":          {start: func(*Node) {}},
		"a write that finishes":        {start: openFor(write, 11*time.Second), early: true, want: time.Second},
		"a write that does not finish": {start: openFor(write, time.Hour), want: drainTimeout},
		"a recent read":                {start: openFor(read, time.Second), want: time.Second},
		"a backup":                     {start: openFor(read, time.Hour), early: true},
		"ProxySQL":                     {start: balancer(false, time.Second), want: time.Second},
		"ProxySQL that is not done":    {start: balancer(false, 3*time.Second), want: drainTimeout},
		"HAProxy":                      {start: balancer(true, 250*time.Millisecond), want: 250 * time.Millisecond},
		"HAProxy that does not react":  {start: balancer(true, 3*time.Second), want: drainTimeout},
		"one transaction after another": {start: func(n *Node) {
			go func() {
				for range 100 {
					n.runTransaction(read, 80*time.Millisecond)
					time.Sleep(40 * time.Millisecond)
				}
			}()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, Setup{Engine: mysqlsim.MySQL, Servers: 3, SemiSync: OptionFiles, Config: []string{listenForHealthChecks}}, func(c *Cluster) {
				db1 := c.Node("db1")
				disconnects := db1.countDisconnects()
				if test.early {
					test.start(db1)
					c.Sleep(10 * time.Second)
				}

				var announcedAt, demotedAt time.Time
				db1.AtStep("has run ALTER DEFINER", func(*Step) {
					announcedAt = machine.Now().Add(eventPause)
					if !test.early {
						test.start(db1)
					}
				})
				db1.AtStep("sends SET GLOBAL super_read_only", func(*Step) { demotedAt = machine.Now() })
				db1.Switch("db2")

				took := demotedAt.Sub(announcedAt)
				c.Expect(took > test.want-100*time.Millisecond && took < test.want+200*time.Millisecond, "db1 was set read-only after %s, want %s", took, test.want)
				c.Expect(!db1.checkPrimaryHealth("", "").Draining, "the switchover is still announced")
				c.AwaitHealthy()
				c.Expect(*disconnects == 1, "clients were disconnected %d times", *disconnects)
			})
		})
	}
}

// Fencing must not disconnect the clients again. It probes once a second, so each switchover has another phase of that.
func TestSwitchoverWithALeaseDisconnectsOnce(t *testing.T) {
	onBothEngines(t, Setup{Servers: 3, SemiSync: OptionFiles, Failover: true, VirtualIP: true}, func(c *Cluster) {
		disconnects := map[*Node]*int{}
		for _, n := range c.Nodes[:2] {
			disconnects[n] = n.countDisconnects()
		}

		for i := range 10 {
			from, to := c.Nodes[i%2], c.Nodes[1-i%2]
			time.Sleep(machine.Now().Truncate(time.Second).Add(time.Second + time.Duration(i)*100*time.Millisecond).Sub(machine.Now()))
			*disconnects[from] = 0
			from.Switch(to.Name)
			c.Sleep(3 * time.Second)
			c.Expect(c.AwaitHealthy() == to, "%s is not the primary", to)
			c.Expect(*disconnects[from] == 1, "%s has disconnected its clients %d times", from, *disconnects[from])
		}
	})
}

func TestAbortedSwitchoverWithdrawsTheDrainAndKeepsSessions(t *testing.T) {
	scenario(t, Setup{Engine: mysqlsim.MySQL, Servers: 3, SemiSync: OptionFiles, Config: []string{listenForHealthChecks}}, func(c *Cluster) {
		db1 := c.Node("db1")
		disconnects := db1.countDisconnects()
		db1.AtStep("reaches switch-drained", func(*Step) {
			c.Expect(db1.checkPrimaryHealth("", "").Draining, "the switchover is not announced")
		})
		db1.AtStep("sends SET GLOBAL super_read_only", func(s *Step) { s.Err = mysqlsim.ErrDisconnect })
		c.ExpectText(db1.MustRefuse("switch", "db2"), "the switchover was aborted")

		c.Expect(!db1.checkPrimaryHealth("", "").Draining, "the switchover is still announced")
		c.Expect(c.AwaitHealthy() == db1, "db1 is not the primary")
		c.Expect(*disconnects == 0, "clients were disconnected %d times", *disconnects)
	})
}
