package cli

import (
	"os"
	"strings"
	"testing"
)

// setInspections makes the fake ssh answer with these inspections, by the last number of the address.
func setInspections(t *testing.T, answers map[string]string) {
	t.Helper()
	_ = os.Remove("calls")
	for host, answer := range answers {
		if err := os.WriteFile("192.0.2."+host+".json", []byte(answer), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// requireRefusal requires that setup fails with these messages, and installs nothing.
func requireRefusal(t *testing.T, args string, messages ...string) {
	t.Helper()
	output, code := runSetup(t, args)
	calls, _ := os.ReadFile("calls")
	if code != exitFailed || strings.Contains(string(calls), "install") {
		t.Errorf("exit %d, calls %q\n%s", code, calls, output)
	}
	for _, want := range append(messages, "no node was changed") {
		if !strings.Contains(output, want) {
			t.Errorf("no %q in:\n%s", want, output)
		}
	}
}

func TestExistingClusterIsInspectedFirst(t *testing.T) {
	fakeSSH(t, bootstrapSSH)
	setInspections(t, map[string]string{"11": `{}`, "12": `{"problems": ["the disk is full"]}`})
	requireRefusal(t, "--ssh"+twoAndArbiter, "db2: the disk is full", "arb: cannot inspect")

	setInspections(t, map[string]string{"12": `{}`, "13": `{"installed": true, "other_ca": true, "problems": ["arb shares no CA"]}`})
	requireRefusal(t, "--renew --ssh", "arb: arb shares no CA")
}

func TestOneNodeDoesNotPreventARenewal(t *testing.T) {
	for create, answer := range map[string]string{"": `"problems": ["a clone is in progress"]`, "--primary db1": `"server_down": true`} {
		fakeSSH(t, bootstrapSSH)
		mustSetup(t, create+twoAndArbiter)
		setInspections(t, map[string]string{"11": `{"installed": true}`, "12": `{"installed": true, ` + answer + `}`, "13": `{"installed": true}`})

		mustSetup(t, "--renew --ssh")
		if calls, _ := os.ReadFile("calls"); !strings.Contains(string(calls), "install 192.0.2.11") || strings.Contains(string(calls), "wait 192.0.2.12") {
			t.Errorf("created with %q: %s", create, calls)
		}
	}
}

func TestSetupReportsBlockedPorts(t *testing.T) {
	const (
		ports      = `"ports": ["7373/udp", "3306/tcp"]`
		firewalled = `{"installed": true, "network": {` + ports + `, "firewall": "ufw", "blocked": {"db3": ["3306/tcp"]}}}`
		blocked    = `{"installed": true, "network": {` + ports + `, "blocked": {"db1": ["7373/udp"]}}}`
	)
	fakeSSH(t, bootstrapSSH)
	mustSetup(t, "--primary db1"+twoAndArbiter)

	setInspections(t, map[string]string{"11": firewalled, "12": strings.Replace(blocked, "true", "false", 1), "13": `{}`})
	requireRefusal(t, "--ssh --primary db1"+twoAndArbiter, "db1: db2 cannot reach", "sudo ufw allow 7373/udp && sudo ufw allow 3306/tcp")

	// Between installed nodes, a blocked port does not prevent a renewal.
	setInspections(t, map[string]string{"12": blocked})
	mustSetup(t, "--renew --ssh")

	// Only a member can test the ports of a new node.
	setInspections(t, map[string]string{"14": `{"network": {` + ports + `}}`})
	requireRefusal(t, "--add --ssh db3=192.0.2.14", "db3: db1 cannot reach")
}

func TestSetupRefusesCloneLargerThanFreeSpace(t *testing.T) {
	fakeSSH(t, bootstrapSSH)
	setInspections(t, map[string]string{
		"11": `{"role": "first-primary", "data_bytes": 2000000000}`, "12": `{"role": "new-replica", "free_bytes": 1000000000}`, "13": `{}`,
	})
	requireRefusal(t, "--ssh --primary db1"+twoAndArbiter, "db2: the clone of db1 takes at least")
}
