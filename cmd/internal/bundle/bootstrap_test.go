package bundle

import (
	"slices"
	"testing"
)

// Only private networks are admitted as a whole, and an arbiter's address is not admitted at all.
func TestReplicationHostsWidenOnlyPrivateAddresses(t *testing.T) {
	nodes := []Node{
		{Address: "10.3.0.11"}, {Address: "10.3.7.12"}, {Address: "192.0.2.1"}, {Address: "fd00::4"},
		{Address: "10.9.0.1", Arbiter: true},
	}

	hosts, err := ReplicationHosts(t.Context(), nodes)
	if want := []string{"10.3.0.0/255.255.0.0", "192.0.2.1", "fd00::4"}; err != nil || !slices.Equal(hosts, want) {
		t.Errorf("got %v, %v; want %v", hosts, err, want)
	}
}
