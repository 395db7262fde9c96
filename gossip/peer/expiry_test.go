package peer

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const day = 24 * time.Hour

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// clusterWithCAExpiringIn returns a cluster whose CA became valid a year ago, and expires after the duration left.
func clusterWithCAExpiringIn(t *testing.T, left time.Duration) *cluster {
	t.Helper()
	c := newCluster(t, "orders")
	c.ca = t.TempDir()
	template, err := newCertTemplate("resilver CA of orders", left)
	must(t, err)
	template.NotBefore = time.Now().Add(-365 * day)
	must(t, errors.Join(writeCA(c.ca, c.name, template, nil), copyCA(c.ca, c.dir)))
	return c
}

// issueBetween replaces a node's certificate with one that is valid between two offsets from now.
func (c *cluster) issueBetween(node string, from, until time.Duration) Options {
	c.t.Helper()
	ca, err := loadCA(c.ca, c.name)
	must(c.t, err)
	template, err := newCertTemplate(node, until)
	must(c.t, err)
	template.NotBefore = time.Now().Add(from)
	template.URIs = append(template.URIs, nameURI(c.name, node))
	pair, err := signCertificate(template, ca, nil)
	must(c.t, err)

	o := c.options(node)
	must(c.t, errors.Join(os.RemoveAll(o.CertFile), os.RemoveAll(o.KeyFile), pair.write(o.CertFile, o.KeyFile)))
	return o
}

func listen(t *testing.T, o Options) *Port {
	t.Helper()
	p, err := Listen(o)
	must(t, err)
	t.Cleanup(func() { must(t, p.Close()) })
	return p
}

func TestOwnCertificateMayHaveExpired(t *testing.T) {
	for name, c := range map[string]struct {
		ca, from, until time.Duration
		otherCA         bool
		refusal         string
	}{
		"certificate":             {ca: day, from: -2 * day, until: -day},
		"CA":                      {ca: -day, from: -2 * day, until: day},
		"both":                    {ca: -day, from: -2 * day, until: -day},
		"issued by an expired CA": {ca: -day, from: -time.Hour, until: -day},
		"not yet valid":           {ca: 3 * day, from: day, until: 2 * day, refusal: "clock"},
		"expired, of another CA":  {ca: day, from: -2 * day, until: -day, otherCA: true, refusal: "not signed by"},
	} {
		t.Run(name, func(t *testing.T) {
			o := clusterWithCAExpiringIn(t, c.ca).issueBetween("db1", c.from, c.until)
			if c.otherCA {
				o.CAFile = clusterWithCAExpiringIn(t, day).options("db1").CAFile
			}

			err := CheckFiles(o)
			if (err != nil) != (c.refusal != "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
				t.Errorf("got %v, want %q", err, c.refusal)
			}
		})
	}
}

func TestPeersRejectAnExpiredCertificateUntilItIsRenewed(t *testing.T) {
	c := clusterWithCAExpiringIn(t, 100*day)
	valid := c.openPort("db2")
	setHandlers(t, valid, refusingHandlers())
	expired := listen(t, c.issueBetween("db1", -2*day, -day))
	expired.Handle(Handlers{})

	for _, way := range []struct{ from, to *Port }{{valid, expired}, {expired, valid}} {
		got := way.from.Client().CheckPort(testContext(t), way.to.opts.Node, way.to.Address())
		if !strings.Contains(got.Err, "expired") {
			t.Errorf("from %s: %+v", way.from.opts.Node, got)
		}
	}

	c.issueBetween("db1", -day, day)
	if got := expired.Client().CheckPort(testContext(t), "db2", valid.Address()); got.Err != "" {
		t.Errorf("after the renewal: %+v", got)
	}

	c.issueBetween("db1", -2*day, -day)
	expired.ReloadCertificates()
	if expired.Expiry().Earliest().Before(time.Now()) {
		t.Error("an expired certificate has replaced a valid one")
	}
}

func TestExpiryDuringRotationIsThatOfSigningCA(t *testing.T) {
	old, next := clusterWithCAExpiringIn(t, 100*day), clusterWithCAExpiringIn(t, 3000*day)
	for _, order := range [][]*cluster{{old, next}, {next, old}} {
		var both []byte
		for _, c := range order {
			text, err := os.ReadFile(filepath.Join(c.ca, CACertFile))
			must(t, err)
			both = append(both, text...)
		}
		caFile := filepath.Join(t.TempDir(), CACertFile)
		must(t, os.WriteFile(caFile, both, 0o600))

		for signer, want := range map[*cluster]time.Duration{old: 100 * day, next: 3000 * day} {
			expiry, err := ReadExpiry(signer.issueBetween("db1", -day, day).CertFile, caFile)
			must(t, err)
			if got := time.Until(expiry.CA.Time).Round(day); got != want {
				t.Errorf("the CA expires in %s, want %s", got, want)
			}
		}
	}
}

// The files change as in the three steps of `resilver setup --replace-ca`, while the port runs.
func TestExpiredCAIsReplacedWithoutARestart(t *testing.T) {
	old, next := clusterWithCAExpiringIn(t, -day), clusterWithCAExpiringIn(t, 100*day)
	own := old.issueBetween("db1", -2*day, -day)
	p, renewed := listen(t, own), next.openPort("db2")
	setHandlers(t, renewed, refusingHandlers())

	read := func(file string) []byte {
		text, err := os.ReadFile(file)
		must(t, err)
		return text
	}
	install := func(file string, text []byte) {
		must(t, errors.Join(os.Remove(file), os.WriteFile(file, text, 0o600)))
		p.ReloadCertificates()
	}

	issued := next.issueBetween("db1", -day, 50*day)
	install(own.CAFile, append(read(own.CAFile), read(issued.CAFile)...))
	install(own.KeyFile, read(issued.KeyFile))
	install(own.CertFile, read(issued.CertFile))
	if left := time.Until(p.Expiry().Earliest()).Round(day); left != 50*day {
		t.Errorf("while the expired CA is still trusted, the certificate lasts %s", left)
	}

	install(own.CAFile, read(issued.CAFile))
	if got := p.Client().CheckPort(testContext(t), "db2", renewed.Address()); got.Err != "" {
		t.Errorf("with the new CA: %+v", got)
	}
}

func TestCertificateDoesNotOutliveItsCA(t *testing.T) {
	c := clusterWithCAExpiringIn(t, 100*day)
	must(t, Issue(c.ca, c.dir, c.name, "db1", nil, 1000*day))
	expiry, err := ReadExpiry(c.options("db1").CertFile, c.options("db1").CAFile)
	if err != nil || !expiry.Node.Equal(expiry.CA.Time) {
		t.Errorf("%+v, %v", expiry, err)
	}

	c = clusterWithCAExpiringIn(t, -day)
	if err := Issue(c.ca, c.dir, c.name, "db1", nil, day); err == nil || !strings.Contains(err.Error(), "expired at") {
		t.Errorf("an expired CA: %v", err)
	}
}
