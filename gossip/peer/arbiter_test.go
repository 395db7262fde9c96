package peer

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/model"
)

func (c *cluster) openArbiterPort(node string) *Port {
	c.t.Helper()
	if err := IssueArbiter(c.ca, c.dir, c.name, node, nil, time.Hour); err != nil {
		c.t.Fatal(err)
	}
	options := c.options(node)
	options.Arbiter = true
	p, err := Listen(options)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = p.Close() })
	p.SetMembership(c)
	c.setAddress(node, p.Address())
	return p
}

// wantRoutesRefused sends an empty request to each route except the open ones, and expects it to be refused before it
// reaches a handler. The handlers are nil, so reaching one fails the request in a different way.
func wantRoutesRefused(t *testing.T, from *Port, to string, open []string) {
	t.Helper()
	for route := range routes {
		method, path, _ := strings.Cut(route, " ")
		if slices.Contains(open, path) {
			continue
		}
		var body []byte
		if method == http.MethodPost {
			body = []byte("{}")
		}
		if _, err := from.client.do(testContext(t), from.client.byNode, method, to, path, body); !errors.Is(err, errArbiter) {
			t.Errorf("%s: %v", route, err)
		}
	}
}

func TestArbiterGetsNoData(t *testing.T) {
	c := newCluster(t, "orders")
	db1, arbiter := c.openPort("db1"), c.openArbiterPort("arb")
	db1.Handle(Handlers{Consensus: func(context.Context, string, []byte) ([]byte, error) { return []byte("voted"), nil }})

	wantRoutesRefused(t, arbiter, "db1", []string{leasePath, secretsPath, peerCheckPath, configPath, notificationsPath, reportPath})
	if _, err := arbiter.Client().Tunnel(testContext(t), "db1", "id", 1); !errors.Is(err, errArbiter) {
		t.Errorf("a clone: %v", err)
	}
	if _, err := arbiter.Client().Backup(testContext(t), "db1", "id", 1, "mariabackup", 1); !errors.Is(err, errArbiter) {
		t.Errorf("a backup: %v", err)
	}
	if answer, err := arbiter.Client().CallConsensus(testContext(t), db1.Address(), []byte("{}")); err != nil || string(answer) != "voted" {
		t.Errorf("Raft: %q, %v", answer, err)
	}
}

func TestArbiterOnlyVotes(t *testing.T) {
	c := newCluster(t, "orders")
	db1, arbiter := c.openPort("db1"), c.openArbiterPort("arb")
	arbiter.Handle(Handlers{Renew: func(string, model.LeaseRenewal) (model.LeaseGrant, error) {
		return model.LeaseGrant{Node: "arb", RunID: "run"}, nil
	}})

	wantRoutesRefused(t, db1, "arb", slices.Concat(arbiterPaths, votingPaths))
	if _, err := db1.Client().Tunnel(testContext(t), "arb", "id", 1); !errors.Is(err, model.ErrNoDonor) {
		t.Errorf("a clone from it: %v", err)
	}

	sentAt := time.Now().Truncate(time.Second)
	grant, err := db1.Client().Renew(testContext(t), "arb", arbiter.Address(), model.LeaseRenewal{})
	if err != nil || grant.RunID != "run" || grant.At.Before(sentAt) || grant.At.After(time.Now()) {
		t.Errorf("a renewal that was sent at %v: %v, %v", sentAt, grant, err)
	}
}

func TestArbiterCannotReportAServer(t *testing.T) {
	c := newCluster(t, "orders")
	db1, db2, arbiter := c.openPort("db1"), c.openPort("db2"), c.openArbiterPort("arb")

	var primary model.PeerState
	primary.Report.Epoch = 7
	primary.Report.SQLAddress = "db2.invalid:3306"
	primary.Observation.Address = "db2.invalid:3306"
	primary.Observation.Reachable = true
	report := func(context.Context, string) (model.PeerState, error) { return primary, nil }
	db2.Handle(Handlers{State: report, ReplicationState: report})
	arbiter.Handle(Handlers{State: report, ReplicationState: report})

	for _, peers := range []model.Peers{db1.Client(), ReplicationClient{db1.Client()}} {
		got, err := peers.State(testContext(t), "arb")
		if err != nil || got.Report.Epoch != 7 {
			t.Errorf("the arbiter's epoch: %d, %v", got.Report.Epoch, err)
		}
		if got.Observation.Reachable || got.Observation.Address != "" || got.Report.SQLAddress != "" {
			t.Errorf("the arbiter's server was accepted: %+v", got)
		}

		got, err = peers.State(testContext(t), "db2")
		if err != nil || got.Observation.Address != primary.Observation.Address {
			t.Errorf("a data node's address: %q, %v", got.Observation.Address, err)
		}
	}

	if _, err := filterArbiterResponse("arb", "/v1/account", []byte("{}")); !errors.Is(err, errArbiter) {
		t.Errorf("a replication account from an arbiter: %v", err)
	}
}

func TestArbiterSettingMustMatchCertificate(t *testing.T) {
	c := newCluster(t, "orders")
	c.issue("db1")
	c.openArbiterPort("arb")

	dataNodeAsArbiter := c.options("db1")
	dataNodeAsArbiter.Arbiter = true
	for _, options := range []Options{dataNodeAsArbiter, c.options("arb")} {
		if err := CheckFiles(options); err == nil || !strings.Contains(err.Error(), "node.arbiter") {
			t.Errorf("%s: %v", options.Node, err)
		}
	}
}
