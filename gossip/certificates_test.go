package gossip

import (
	"testing"
	"time"

	"resilver/watchdog/state"
)

// An older release assumes that an unknown condition forbids everything, so the warning must not be a condition.
func TestCertificateWarningIsNotACondition(t *testing.T) {
	t.Parallel()
	soon := state.StampOf(time.Now().Add(time.Hour).Truncate(time.Second))
	receiver := startNode(t, testOptions("db1"))

	o := testOptions("db2")
	o.Join = []string{gossipAddress(receiver)}
	o.Certificates = func() state.CertificateExpiry {
		return state.CertificateExpiry{Node: soon, CA: state.StampOf(soon.AddDate(5, 0, 0))}
	}
	sender := startNode(t, o)

	eventually(t, "a report of db2", func() bool {
		sender.Publish(state.Report{Health: state.HealthHealthy})
		return receiver.View().Nodes["db2"].HasReport
	})

	got := receiver.View().Nodes["db2"].Report
	if !got.Certificates.Node.Equal(soon.Time) || !got.Certificates.CA.IsZero() {
		t.Errorf("got %+v, want only the expiry that is due", got.Certificates)
	}
	if got.Health != state.HealthHealthy || got.Reason != "" || len(got.Conditions) > 0 {
		t.Errorf("the warning has changed the node's state: %+v", got)
	}
}
