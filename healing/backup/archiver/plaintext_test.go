package archiver

import (
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"resilver/config"
)

func newRecipients(t *testing.T) config.Age {
	t.Helper()
	identity, err := age.GenerateX25519Identity() //nolint:staticcheck // the kind that distributions' age-keygen makes
	must(t, err)
	return config.Age{Recipients: []string{identity.Recipient().String()}}
}

func (c *testCluster) requirePlaintextRefused(lastSegment int, cause string) {
	c.t.Helper()
	problem := c.report().Problem
	if last := c.timelines()[0].Last.Number; last != lastSegment || !strings.Contains(problem, cause) || strings.Count(problem, "Fix:") != 1 {
		c.t.Fatalf("the last segment is %d, want %d; problem: %q", last, lastSegment, problem)
	}
}

func TestPlainSegmentDoesNotFollowEncryptedOnes(t *testing.T) {
	onMariaDB(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		recipients := newRecipients(t)
		c.cfg.Age = recipients
		db1.commit(db2, db3)
		c.run(2 * time.Minute)
		encrypted := c.timelines()[0].Last.Number

		c.cfg.Age = config.Age{}
		db1.restartSidecar()
		db1.commit(db2, db3)
		c.run(3 * time.Minute)
		c.requirePlaintextRefused(encrypted, "encrypted binary logs")

		c.cfg.Age = recipients
		c.run(2 * time.Minute)
		if all := c.timelines(); len(all) != 1 || !all[0].Last.After.Reaches(db1.executed) || c.report().Problem != "" {
			t.Errorf("the archive has not caught up: %+v", c.report())
		}
	})
}

func TestPlainSegmentsWaitWhileAPeerEncrypts(t *testing.T) {
	onMariaDB(t, func(t *testing.T, c *testCluster, db1, db2, db3 *testNode) {
		last := c.timelines()[0].Last.Number
		db1.opts.EncryptingPeers = func() []string { return []string{"db2"} }
		db1.commit(db2, db3)
		c.run(2 * time.Minute)
		c.requirePlaintextRefused(last, "it is set on db2")

		c.cfg.Age.AllowPlaintext = true
		c.run(2 * time.Minute)
		if !c.timelines()[0].Last.After.Reaches(db1.executed) {
			t.Errorf("the archive has not caught up: %+v", c.report())
		}
	})
}
