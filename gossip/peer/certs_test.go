package peer

import (
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestIssuedCertificatesHaveExpectedContentsAndModes(t *testing.T) {
	ca, out := filepath.Join(t.TempDir(), "ca"), filepath.Join(t.TempDir(), "certs")
	if err := InitCA(ca, "orders"); err != nil {
		t.Fatal(err)
	}
	if err := Issue(ca, out, "orders", "db_1.eu", []string{"db1", "10.0.0.1"}, 24*time.Hour); err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{filepath.Join(ca, CAKeyFile), filepath.Join(out, "db_1.eu.key")} {
		if fi, err := os.Stat(key); err != nil || fi.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v", key, fi.Mode(), err)
		}
	}
	info, err := ReadCertInfo(filepath.Join(out, "db_1.eu.crt"))
	if err != nil || info.Cluster != "orders" || info.Node != "db_1.eu" || info.CA ||
		strings.Join(info.Hosts, " ") != "db1 10.0.0.1" || time.Until(info.NotAfter) > 24*time.Hour {
		t.Errorf("%+v, %v", info, err)
	}
	if info, err := ReadCertInfo(filepath.Join(out, CACertFile)); err != nil || !info.CA || info.Cluster != "orders" || info.Node != "" {
		t.Errorf("%+v, %v", info, err)
	}
	if _, err := ReadCertInfo(filepath.Join(ca, CAKeyFile)); err == nil {
		t.Error("a key is shown as a certificate")
	}
	// A second node's certificate can be written to the same directory.
	if err := Issue(ca, out, "orders", "db2", nil, time.Hour); err != nil {
		t.Error(err)
	}
	if left, err := filepath.Glob(filepath.Join(out, ".*")); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

func TestIssueRejectsBadInputAndExistingFiles(t *testing.T) {
	ca, out := t.TempDir(), t.TempDir()
	if err := Issue(ca, out, "orders", "db1", nil, time.Hour); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("without a CA: %v", err)
	}
	if err := InitCA(ca, "orders"); err != nil {
		t.Fatal(err)
	}
	if err := InitCA(ca, "orders"); !errors.Is(err, os.ErrExist) {
		t.Errorf("a second CA: %v", err)
	}
	if err := Issue(ca, out, "orders", "db1", nil, time.Hour); err != nil {
		t.Fatal(err)
	}
	before, err := os.ReadFile(filepath.Join(out, "db1.key"))
	if err != nil {
		t.Fatal(err)
	}
	if err := Issue(ca, out, "orders", "db1", nil, time.Hour); !errors.Is(err, os.ErrExist) {
		t.Errorf("a second certificate: %v", err)
	}
	if after, err := os.ReadFile(filepath.Join(out, "db1.key")); err != nil || string(after) != string(before) {
		t.Error("the key was touched")
	}
	if err := os.Remove(filepath.Join(out, "db1.crt")); err != nil {
		t.Fatal(err)
	}
	if err := Issue(ca, out, "orders", "db1", nil, time.Hour); !errors.Is(err, os.ErrExist) {
		t.Errorf("over an old key: %v", err)
	}
	var wrong *NameError
	if err := Issue(ca, out, "payments", "db1", nil, time.Hour); !errors.As(err, &wrong) {
		t.Errorf("for another cluster: %v", err)
	}
	for _, name := range []string{"", "a/b", "a..b", "-a", "a b", strings.Repeat("a", 64), "ä"} {
		if err := Issue(ca, out, "orders", name, nil, time.Hour); err == nil {
			t.Errorf("node name %q: accepted", name)
		}
	}
	if err := Issue(ca, out, "orders", "db3", nil, 0); err == nil {
		t.Error("a validity of nothing: accepted")
	}
}

// The certificate also records when it was issued, which distinguishes a removed node's old certificates from its new
// ones.
func TestCertificateIssuedByFastClockIsValidImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, right := t.TempDir(), time.Now()
		time.Sleep(3 * time.Hour)
		if err := errors.Join(InitCA(dir, "orders"), Issue(dir, dir, "orders", "db1", nil, time.Hour)); err != nil {
			t.Fatal(err)
		}
		ca, caErr := readCert(filepath.Join(dir, CACertFile))
		cert, err := readCert(filepath.Join(dir, "db1.crt"))
		if err := errors.Join(caErr, err); err != nil {
			t.Fatal(err)
		}
		roots := x509.NewCertPool()
		roots.AddCert(ca)
		if _, err := cert.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: right}); err != nil {
			t.Error(err)
		}
		if at := issuedAt(cert); !at.Equal(time.Now()) {
			t.Errorf("made at %s, counts as of %s", time.Now(), at)
		}
		// Earlier releases did not record the issue time.
		cert.Subject.OrganizationalUnit, cert.NotBefore = nil, right.Add(-5*time.Minute)
		if at := issuedAt(cert); !at.Equal(right) {
			t.Errorf("made at %s, counts as of %s", right, at)
		}
	})
}
