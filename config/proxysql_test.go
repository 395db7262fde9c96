package config

import (
	"os"
	"reflect"
	"strings"
	"testing"
)

func TestProxySQLExampleShowsTheDefaults(t *testing.T) {
	text, err := os.ReadFile("../deploy/proxysql/proxysql.yaml")
	if err != nil {
		t.Fatal(err)
	}
	got, err := LoadProxySQL(strings.NewReader(string(text)), "proxysql.yaml")
	if err != nil {
		t.Fatal(err)
	}

	want := DefaultProxySQL()
	want.Hostgroups = ProxySQLHostgroups{Writer: 10, Reader: 20}
	want.Servers = got.Servers
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestProxySQLSidecarAddress(t *testing.T) {
	text := "hostgroups.writer: 0\nservers: {db1: '[fd00::1]:3306', db2: 'b:3306'}\nsidecars.addresses.db2: c:80\n"
	cfg, err := LoadProxySQL(strings.NewReader(text), "proxysql.yaml")
	if err != nil {
		t.Fatal(err)
	}
	if got := cfg.SidecarAddress("db1") + " " + cfg.SidecarAddress("db2"); got != "[fd00::1]:7375 c:80" {
		t.Errorf("got %s", got)
	}
}

func TestProxySQLProblems(t *testing.T) {
	const valid = "hostgroups.writer: 10\nservers.db1: a:3306\n"
	for text, want := range map[string]string{
		"":                                    "hostgroups.writer: a hostgroup is required",
		"hostgroups.writer: 1":                "servers: no servers are listed",
		"{":                                   "invalid YAML",
		valid + "max_lags: 1s":                "p.yaml:3:1: max_lags: unknown key; did you mean max_lag?",
		valid + "proxysql.password: x":        "proxysql.password: unknown key",
		valid + "proxysql.address: localhost": "proxysql.address: \"localhost\" is not a valid address",
		valid + "hostgroups.reader: 10":       "the same as hostgroups.writer",
		valid + "servers.db2: a:3306":         "servers.db2: it has the same address as db1",
		valid + "servers.db2: b":              "servers.db2: \"b\" is not a valid address",
		valid + "servers.db2: b'c:3306":       "is not a valid address",
		valid + "sidecars.interval: 2s":       "use at most 1s",
		valid + "sidecars.addresses.db2: b:1": "not listed in servers",
		valid + "sidecars.ca_file: /ca.pem":   "no effect without TLS",
		valid + "sidecars.key_file: /key.pem": "needs both cert_file and key_file",
	} {
		_, err := LoadProxySQL(strings.NewReader(text), "p.yaml")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}
