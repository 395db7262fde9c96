package install

import (
	"strings"
	"testing"

	"resilver/healing/rebuild/boot"
)

// TestChooseRole checks that no bundle turns a server with data into a replica, or creates a second primary.
func TestChooseRole(t *testing.T) {
	const table = "table shop.orders"
	running := PeerInfo{HadPrimary: true, Primary: "db2"}
	primaryDown := PeerInfo{HadPrimary: true}

	for name, c := range map[string]struct {
		facts   roleFacts
		want    Role
		refusal string
	}{
		"stock first primary":     {facts: roleFacts{node: "db1", writable: true}, want: RoleFirstPrimary},
		"first primary with data": {facts: roleFacts{node: "db1", writable: true, contents: table}, want: RoleFirstPrimary},
		"interrupted first primary": {
			facts: roleFacts{node: "db1", installed: true, phase: boot.PhaseFirstPrimary, contents: table},
			want:  RoleFirstPrimary,
		},
		"first primary is a replica": {facts: roleFacts{node: "db1", hasSource: true}, refusal: "replicates from another server"},
		"first primary is read-only": {facts: roleFacts{node: "db1", contents: table}, refusal: "is read-only"},

		"stock replica":               {facts: roleFacts{node: "db3", writable: true}, want: RoleNewReplica},
		"interrupted replica":         {facts: roleFacts{node: "db3", installed: true}, want: RoleNewReplica},
		"added replica":               {facts: roleFacts{node: "db3", hasSource: true, contents: table, peers: running}, want: RoleUnchanged},
		"replica of a foreign server": {facts: roleFacts{node: "db3", hasSource: true, contents: table}, refusal: "already replicates"},
		"replica installed again":     {facts: roleFacts{node: "db3", installed: true, hasSource: true, contents: table}, want: RoleUnchanged},
		"first primary of an earlier attempt": {
			facts:   roleFacts{node: "db3", installed: true, phase: boot.PhaseFirstPrimary},
			refusal: "this bundle names db1",
		},
		"first primary beside a writable new replica": {
			facts:   roleFacts{node: "db1", writable: true, contents: table, peers: PeerInfo{Primary: "db2"}},
			refusal: "db2 is writable",
		},
		"replica with data": {facts: roleFacts{node: "db3", writable: true, contents: table}, refusal: "--primary db3"},
		"data after the installation": {
			facts:   roleFacts{node: "db3", installed: true, phase: boot.PhaseProvisioning, contents: table, peers: running},
			refusal: "db3 is not empty (table shop.orders)",
		},
		"primary of other servers": {facts: roleFacts{node: "db3", writable: true, hasReplicas: true}, refusal: "other servers replicate from it"},

		"db1 after a failover":           {facts: roleFacts{node: "db1", installed: true, contents: table, peers: running}, want: RoleUnchanged},
		"db1 after a failover, isolated": {facts: roleFacts{node: "db1", installed: true, contents: table}, want: RoleUnchanged},
		"db1 with an outdated phase": {
			facts: roleFacts{node: "db1", installed: true, phase: boot.PhaseFirstPrimary, contents: table, peers: running},
			want:  RoleUnchanged,
		},
		"db1 writable beside the primary": {
			facts:   roleFacts{node: "db1", installed: true, writable: true, contents: table, peers: running},
			refusal: "db2 is the primary",
		},
		"db1 wiped":                     {facts: roleFacts{node: "db1", writable: true, peers: running}, want: RoleNewReplica},
		"db1 wiped, the primary down":   {facts: roleFacts{node: "db1", writable: true, peers: primaryDown}, want: RoleNewReplica},
		"db1's datadir wiped, isolated": {facts: roleFacts{node: "db1", installed: true, writable: true}, want: RoleNewReplica},
		"db1 restored from a backup":    {facts: roleFacts{node: "db1", writable: true, contents: table, peers: primaryDown}, refusal: "is not empty"},
		"current primary reinstalled": {
			facts: roleFacts{node: "db2", writable: true, hasReplicas: true, contents: table, peers: primaryDown},
			want:  RoleUnchanged,
		},
	} {
		c.facts.firstPrimary = "db1"
		role, err := chooseRole(c.facts)
		if role != c.want || (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: role %q, error %v; want %q, %q", name, role, err, c.want, c.refusal)
		}
	}
}

// TestLoopbackOnlyBindAddressIsRecognized matters because the installation replaces only a loopback address.
func TestLoopbackOnlyBindAddressIsRecognized(t *testing.T) {
	for address, want := range map[string]bool{
		"127.0.0.1": true, "localhost": true, "127.0.0.1,::1": true,
		"": false, "*": false, "0.0.0.0": false, "10.0.0.11": false, "127.0.0.1,10.0.0.11": false,
	} {
		if got := bindsLoopbackOnly(address); got != want {
			t.Errorf("bindsLoopbackOnly(%q) = %t", address, got)
		}
	}
}

// TestOperatorOptionsAreNotOverridden checks that all options that rule out replication are reported, and that a binary
// log keeps its name.
func TestOperatorOptionsAreNotOverridden(t *testing.T) {
	s := &Server{advertise: "10.0.0.11", Variables: map[string]string{"skip_networking": "ON"}}
	p := &planner{Options: Options{Server: s}}

	s.StartupOptions = []string{"--skip-log-bin", "--gtid-mode=OFF", "--skip-networking", "--read-only=0"}
	p.Empty = true
	err := p.refuseConflictingOptions(t.Context())
	for _, want := range []string{"log_bin=OFF", "gtid_mode=OFF", "skip_networking=ON", "read_only=OFF"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("no %s in %v", want, err)
		}
	}

	s.StartupOptions = []string{"--log-bin=mysql-bin", "--server-id=7", "--report-host=db1.example.net"}
	s.Observation.LogBin = true
	if err := p.refuseConflictingOptions(t.Context()); err != nil {
		t.Error(err)
	}
	for _, o := range s.requiredOptions(true) {
		if o.name == "log_bin" || o.name == "server_id" || o.name == "report_host" {
			t.Errorf("%s would be set to %s", o.name, o.value)
		}
	}
}
