package install

import (
	"errors"
	"testing"

	"resilver/cmd/internal/bundle"
	"resilver/config/secret"
)

func TestReplicationAccountKeepsTheTLSFiles(t *testing.T) {
	for section, wantCA := range map[string]string{
		"":                            "",
		"mysql:\n  socket: /s.sock\n": "",
		"mysql:\n  replication: {user: old, password_file: /old}\n": "",
		"mysql:\n  replication:\n    tls:\n      ca: /ca.pem\n":     "/ca.pem",
	} {
		p := &planner{configText: "cluster: {name: orders, join: [db1:7373]}\n" + section, credentialFiles: map[string]string{}}
		if err := p.setReplicationAccount(Login{User: "repl", Password: secret.New("x")}); err != nil {
			t.Fatal(err)
		}

		var user, file, ca string
		err := errors.Join(getKey(p.configText, "mysql.replication.user", &user),
			getKey(p.configText, "mysql.replication.password_file", &file), getKey(p.configText, "mysql.replication.tls.ca", &ca))
		if err != nil || user != "repl" || file != bundle.ConfigDir+bundle.ReplicationFile || ca != wantCA {
			t.Errorf("%v in\n%s", err, p.configText)
		}
	}
}
