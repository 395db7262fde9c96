package container

import (
	"strings"
	"testing"

	"resilver/cmd/internal/bundle"
)

func TestArbiterRefusesPasswords(t *testing.T) {
	dataNodeState := t.TempDir()
	createFiles(t, dataNodeState, bundle.PasswordFile)

	for variable, want := range map[string]string{
		"MYSQL_ROOT_PASSWORD=":                       "",
		"MYSQL_ROOT_PASSWORD_FILE=/run/secrets/root": "remove MYSQL_ROOT_PASSWORD_FILE",
		"MARIADB_PASSWORD=x":                         "remove MARIADB_PASSWORD from",
		"RESILVER_STATE_DIR=" + dataNodeState:        "a data node's state volume",
	} {
		err := refuseArbiterPasswords([]string{variable, "RESILVER_STATE_DIR=" + t.TempDir()})
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", variable, err, want)
		}
	}
}

func TestArbiterCredential(t *testing.T) {
	with := func(variables ...string) []string {
		return append(variables, "RESILVER_CLUSTER_NAME=orders", "RESILVER_NODE_NAME=db1", "RESILVER_SECRET=0123456789abcdef", "RESILVER_STATE_DIR="+t.TempDir())
	}

	credential, err := ArbiterCredential(with(), "arb")
	must(t, err)
	_, err = openKeyring(lookupIn(with("RESILVER_NODE_ARBITER=true", "RESILVER_NODE_NAME=arb", "RESILVER_SECRET="+credential)), t.TempDir())
	must(t, err)

	for _, c := range []struct{ variable, arbiter, want string }{
		{"RESILVER_NODE_ARBITER=true", "arb", "in a data node's container"},
		{"RESILVER_CLUSTER_NAME=", "arb", "RESILVER_CLUSTER_NAME"},
		{"RESILVER_SECRET=", "arb", "neither RESILVER_SECRET_FILE nor RESILVER_SECRET"},
		{"", "db1", "is this data node"},
		{"", "../arb", "../arb"},
	} {
		if _, err := ArbiterCredential(with(c.variable), c.arbiter); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s, %s: got %v, want %q", c.variable, c.arbiter, err, c.want)
		}
	}
}
