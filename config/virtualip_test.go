package config

import (
	"strings"
	"testing"
)

func TestParseVirtualIP(t *testing.T) {
	for text, want := range map[string]string{
		"10.0.0.100":                "10.0.0.100",
		" 10.0.0.100/24 ":           "10.0.0.100",
		"10.0.0.100/32 dev bond0.7": "10.0.0.100 dev bond0.7",
		"FD00::100/64":              "fd00::100",
		"::ffff:10.0.0.100":         "10.0.0.100",
	} {
		if got, err := ParseVirtualIP(text); err != nil || got.String() != want {
			t.Errorf("%q: %q, %v; want %q", text, got, err, want)
		}
	}
	for _, text := range []string{
		"", "db.example.com", "10.0.0.100:3306", "10.0.0.100/33", "10.0.0.100 eth0", "10.0.0.100 dev", "10.0.0.100 dev a/b",
		"0.0.0.0", "127.0.0.2", "224.0.0.1", "255.255.255.255", "fe80::1", "fd00::1%eth0",
	} {
		if got, err := ParseVirtualIP(text); err == nil {
			t.Errorf("%q was read as %q", text, got)
		}
	}
}

func TestVirtualIPIsCoveredBy(t *testing.T) {
	v4, _ := ParseVirtualIP("10.0.0.100")
	v6, _ := ParseVirtualIP("fd00::100")
	for bindAddress, want := range map[string][2]bool{
		"":                     {true, true},
		"*":                    {true, true},
		"::":                   {true, true},
		"0.0.0.0":              {true, false},
		"10.0.0.11":            {false, false},
		"db1":                  {false, false},
		"10.0.0.11,10.0.0.100": {true, false},
	} {
		if got := [2]bool{v4.IsCoveredBy(bindAddress, false), v6.IsCoveredBy(bindAddress, false)}; got != want {
			t.Errorf("bind_address=%s covers IPv4 and IPv6: %v, want %v", bindAddress, got, want)
		}
	}
	if v4.IsCoveredBy("::", true) || !v6.IsCoveredBy("::", true) {
		t.Error("on MariaDB, bind_address=:: covers only IPv6")
	}
}

func TestCheckVirtualIP(t *testing.T) {
	for want, change := range map[string]func(*Config){
		"":                         func(*Config) {},
		"is the address of a node": func(c *Config) { c.Node.VirtualIP = "10.0.0.12/24" },
		"for its own address":      func(c *Config) { c.Cluster.Advertise = "" },
		"an arbiter":               func(c *Config) { c.Node.Arbiter = true },
		"is not an IP address":     func(c *Config) { c.Node.VirtualIP = "orders" },
	} {
		c := Default()
		c.Node.VirtualIP = "10.0.0.100"
		c.Cluster.Advertise = "10.0.0.11"
		c.Cluster.Join = []string{"10.0.0.11:7373", "10.0.0.12:7373"}
		change(c)

		k := &checker{}
		c.checkVirtualIP(k)
		if (want == "") != (len(k.found) == 0) || want != "" && !strings.Contains(k.found[0].Message, want) {
			t.Errorf("want %q, found %+v", want, k.found)
		}
	}
}
