package cli

import (
	"errors"
	"os"
	"strings"
	"testing"

	"resilver/cmd/internal/bundle"
)

// setup only stores these URLs, and makes no request.
const (
	discordURL = "https://discord.com/api/webhooks/1/s3cret"
	ownURL     = "https://127.0.0.1/s3cret"
)

func writeWebhookFiles(t *testing.T) {
	t.Helper()
	t.Chdir(t.TempDir())
	err := errors.Join(
		os.WriteFile("discord.url", []byte("\ufeff"+discordURL+" \r\n\r\n"), 0o600),
		os.WriteFile("own.url", []byte(ownURL), 0o600),
		os.WriteFile("bad.url", []byte("URL="+ownURL), 0o600),
	)
	if err != nil {
		t.Fatal(err)
	}
}

func requireWebhook(t *testing.T, format, address string, nodes ...string) {
	t.Helper()
	for _, node := range nodes {
		b := readBundle(t, node)
		if got := strings.TrimSuffix(b.Files[bundle.WebhookFile], "\n"); b.Webhook != format || got != address {
			t.Errorf("%s has the webhook %q at %q, want %q at %q", node, b.Webhook, got, format, address)
		}
		if refusedByOlderBinaries := b.Format >= 4; refusedByOlderBinaries != (address != "") {
			t.Errorf("%s has a bundle of format %d", node, b.Format)
		}
	}
}

func TestSetupRemembersWebhook(t *testing.T) {
	writeWebhookFiles(t)
	output := mustSetup(t, "--webhook-file discord.url"+twoAndArbiter)
	requireWebhook(t, "discord", discordURL, "db1", "db2", "arb")
	if info, err := os.Stat("orders.ca/webhook.yaml"); err != nil || info.Mode().Perm() != 0o600 || strings.Contains(output, "s3cret") {
		t.Errorf("the URL is exposed: %v, %v\n%s", info, err, output)
	}

	mustSetup(t, "--add db3=192.0.2.14")
	requireWebhook(t, "discord", discordURL, "db3")

	all := []string{"db1", "db2", "db3", "arb"}
	mustSetup(t, "--renew db1 --webhook-file own.url --webhook-format mattermost")
	requireWebhook(t, "mattermost", ownURL, all...)
	mustSetup(t, "--renew")
	requireWebhook(t, "mattermost", ownURL, all...)
	mustSetup(t, "--renew --webhook-file own.url")
	requireWebhook(t, "json", ownURL, all...)

	mustSetup(t, "--renew --webhook-file none")
	mustSetup(t, "--renew")
	requireWebhook(t, bundle.NoWebhook, "", all...)
	if saved, _ := os.ReadFile("orders.ca/webhook.yaml"); strings.Contains(string(saved), "s3cret") {
		t.Error("the CA directory keeps a removed URL")
	}
}

func TestSetupRefusesWebhook(t *testing.T) {
	writeWebhookFiles(t)
	mustSetup(t, twoAndArbiter)

	for args, want := range map[string]string{
		"--renew --webhook-file " + ownURL:                         "takes a file",
		"--renew --webhook-file bad.url":                           "does not contain a valid URL",
		"--renew --webhook-file absent.url":                        "no such file",
		"--renew --webhook-file own.url --webhook-format irc":      "must be one of",
		"--renew --webhook-format slack":                           "requires --webhook-file",
		"--renew --webhook-file none --webhook-format slack":       "requires --webhook-file",
		"--renew --webhook-file discord.url --webhook-format json": "needs the format discord",
		"--renew db9 --webhook-file own.url":                       "no node",
		"--add db3=192.0.2.14 --webhook-file own.url":              "cannot be combined",
		"--remove db2 --webhook-file own.url":                      "cannot be combined",
		"--replace-ca --ssh --webhook-file own.url":                "make other changes afterwards",
		"--webhook-file own.url":                                   "--renew --webhook-file own.url",
	} {
		if output, code := runSetup(t, args); code != exitUsage || !strings.Contains(output, want) || strings.Contains(output, "s3cret") {
			t.Errorf("%s: exit %d, want %q\n%s", args, code, want, output)
		}
	}
	mustSetup(t, "--renew")
	requireWebhook(t, "", "", "db1", "db2", "arb")

	if err := os.WriteFile("orders.ca/webhook.yaml", []byte(ownURL), 0o600); err != nil {
		t.Fatal(err)
	}
	if output, code := runSetup(t, "--renew"); code == 0 || !strings.Contains(output, "is damaged") || strings.Contains(output, "s3cret") {
		t.Errorf("a damaged file: exit %d\n%s", code, output)
	}
	mustSetup(t, "--renew --webhook-file own.url")
}

func TestReplaceCAKeepsWebhook(t *testing.T) {
	for file, want := range map[string]bundle.Webhook{
		bundle.WebhookFile: {Format: "discord", URL: discordURL},
		"webhook.url":      {}, // an operator's
	} {
		writeWebhookFiles(t)
		mustSetup(t, "--webhook-file discord.url"+twoAndArbiter)
		installed := readBundle(t, "db1")
		installed.Files[bundle.ConfigFile] += "notify: {webhook_format: discord, webhook_file: " + bundle.ConfigDir + file + "}\n"
		unpackBundle(t, installed, "copy")
		if err := os.RemoveAll("orders.ca"); err != nil {
			t.Fatal(err)
		}

		mustSetup(t, "--replace-ca --from copy"+twoAndArbiter)
		mustSetup(t, "--add db3=192.0.2.14")
		requireWebhook(t, want.Format, want.URL, "db1", "db3")
	}
}
