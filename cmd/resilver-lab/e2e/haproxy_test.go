//go:build proof

package e2e

import (
	"strconv"
	"testing"
	"time"
)

// These tests run a real HAProxy with each shipped configuration in front of stub nodes. They measure fractions of a
// second, so they do not run in parallel with the tests that start clusters.

const (
	// primaryLease is the default length of the lease.
	primaryLease = 7 * time.Second
	// shortestLease is the least that is left of it when a node freezes, because it is renewed every second.
	shortestLease = primaryLease - time.Second
	// balancerDrainLimit is half of the time that a switchover waits for HAProxy to report the primary as down.
	balancerDrainLimit = time.Second
)

func requireNoErrors(t *testing.T, errs []error) {
	t.Helper()
	if len(errs) > 0 {
		t.Errorf("%d connections failed, the first: %v", len(errs), errs[0])
	}
}

func requireNoSessions(t *testing.T, nodes ...*stubNode) {
	t.Helper()
	for _, n := range nodes {
		if count := n.sessions.Load(); count > 0 {
			t.Errorf("%s is not the primary, but received %d sessions", n.name, count)
		}
	}
}

func TestHAProxySurvivesNetworkLoss(t *testing.T) {
	onStubClusters(t, func(t *testing.T, c *stubCluster) {
		session := c.startSettled()
		stop := c.keepConnecting()
		for range 2 {
			c.loseNetwork(time.Second)
			time.Sleep(time.Second)
		}

		requireNoErrors(t, stop())
		if err := session.ping(); err != nil {
			t.Errorf("the open session was ended: %v", err)
		}
	})
}

func TestHAProxyStartsAndReloadsWithoutWritesToReplicas(t *testing.T) {
	onStubClusters(t, func(t *testing.T, c *stubCluster) {
		stop := c.keepConnecting()
		proxy := c.startHAProxy()
		session := c.awaitSession(c.db1)
		time.Sleep(time.Second)
		stop() // some attempts came before HAProxy listened

		stop = c.keepConnecting()
		c.startHAProxy("-sf", strconv.Itoa(proxy.PID()))
		time.Sleep(1500 * time.Millisecond)

		// The kernel resets a connection that is in the old process's accept queue when that closes its socket.
		if errs := stop(); len(errs) > 2 {
			requireNoErrors(t, errs)
		}
		if err := session.ping(); err != nil {
			t.Errorf("the reload ended the open session: %v", err)
		}
		requireNoSessions(t, c.db2, c.db3)
	})
}

// Before 3.1, HAProxy counts a server as up until its first check fails. Here that leaves a replica as the only one.
func TestHAProxyStartsWithoutPrimary(t *testing.T) {
	onStubClusters(t, func(t *testing.T, c *stubCluster) {
		c.db1.primary.Store(false)
		c.db3.hung.Store(true)
		stop := c.keepConnecting()
		c.startHAProxy()
		time.Sleep(1500 * time.Millisecond)
		stop()
		requireNoSessions(t, c.db1, c.db2, c.db3)

		c.db2.primary.Store(true)
		c.awaitSession(c.db2)
	})
}

func TestHAProxyDropsHungPrimaryWithinLease(t *testing.T) {
	onStubClusters(t, func(t *testing.T, c *stubCluster) {
		session := c.startSettled()
		hungAt := time.Now()
		c.db1.hung.Store(true)

		session.awaitEnd()
		if took := time.Since(hungAt); took > shortestLease {
			t.Errorf("the session lasted another %s, want at most %s", took, shortestLease)
		}
	})
}

// A sidecar can hang when its lease is almost over. Another node is then promoted while HAProxy still has it up.
func TestHAProxyAvoidsHungFormerPrimary(t *testing.T) {
	onStubClusters(t, func(t *testing.T, c *stubCluster) {
		c.startSettled()
		c.db1.hung.Store(true)
		c.db2.primary.Store(true)
		time.Sleep(500 * time.Millisecond)

		c.db1.sessions.Store(0)
		stop := c.keepConnecting()
		c.awaitSession(c.db2)
		time.Sleep(200 * time.Millisecond)
		stop()
		requireNoSessions(t, c.db1, c.db3)
	})
}

// systemd keeps the port open, and waits 2 s before it starts a crashed sidecar again.
func TestHAProxyKeepsSessionsDuringSidecarRestart(t *testing.T) {
	onStubClusters(t, func(t *testing.T, c *stubCluster) {
		session := c.startSettled()
		stop := c.keepConnecting()
		c.db1.hung.Store(true)
		time.Sleep(4 * time.Second)
		c.db1.hung.Store(false)
		time.Sleep(500 * time.Millisecond)

		requireNoErrors(t, stop())
		if err := session.ping(); err != nil {
			t.Errorf("the open session was ended: %v", err)
		}
	})
}

func TestHAProxyFollowsSwitchover(t *testing.T) {
	onStubClusters(t, func(t *testing.T, c *stubCluster) {
		c.startSettled()

		// A busy machine can delay any one switchover, so judge the fastest.
		fastest := min(c.switchOver(c.db1, c.db2), c.switchOver(c.db2, c.db3), c.switchOver(c.db3, c.db1))
		if fastest > balancerDrainLimit {
			t.Errorf("HAProxy reported the primary as down after %s, want at most %s", fastest, balancerDrainLimit)
		}
	})
}

// switchOver moves the primary role as the sidecars do, and returns how long it had to wait for HAProxy.
func (c *stubCluster) switchOver(from, to *stubNode) time.Duration {
	c.t.Helper()
	session := c.awaitSession(from)
	c.awaitState(from, "UP")

	began := time.Now()
	from.primary.Store(false)
	c.awaitState(from, "DOWN")
	waited := time.Since(began)
	if session.ping() == nil {
		c.t.Errorf("HAProxy reported %s as down, but kept its session", from.name)
	}

	// A client that reconnects before there is a new primary must wait, and not fail.
	time.AfterFunc(100*time.Millisecond, func() { to.primary.Store(true) })
	session, err := c.connect()
	must(c.t, err)
	must(c.t, session.Close())
	if session.node != to.name {
		c.t.Errorf("the client reached %s, want %s", session.node, to.name)
	}
	return waited
}

// Replicas fail the check for writes all the time, so that must not make HAProxy check them at its fastest rate.
func TestHAProxyCheckRate(t *testing.T) {
	onStubClusters(t, func(t *testing.T, c *stubCluster) {
		c.startSettled()
		c.db2.writeChecks.Store(0)
		time.Sleep(time.Second)
		if checks := c.db2.writeChecks.Load(); checks > 25 {
			t.Errorf("a replica received %d checks of /primary in a second, want at most 25", checks)
		}
	})
}
