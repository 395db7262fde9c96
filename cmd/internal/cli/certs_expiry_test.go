package cli

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"resilver/gossip/peer"
	"resilver/watchdog/admin"
)

func TestCertificatesLastFiveYears(t *testing.T) {
	dir := t.TempDir()
	for _, args := range []string{"init", "issue --node db1"} {
		if _, stderr, code := runCLI(t.Context(), append(strings.Fields("certs "+args), "--cluster", "a", "--dir", dir)...); code != 0 {
			t.Fatal(stderr)
		}
	}

	info, err := peer.ReadCertInfo(filepath.Join(dir, "db1", "db1.crt"))
	if left := time.Until(info.NotAfter).Round(day); err != nil || left != 5*365*day {
		t.Errorf("valid for %s: %v", left, err)
	}
}

// The reload of the systemd unit runs check-config, so that must not fail for what the sidecar accepts.
func TestExpiredCertificateFailsDoctorButNotCheckConfig(t *testing.T) {
	file := writeConfigWithCertificates(t, time.Nanosecond)
	const cause = "the certificate of db2 expired at"

	if _, stderr, code := runCLI(t.Context(), "check-config", file); code != 0 || !strings.Contains(stderr, cause) {
		t.Errorf("check-config: exit code %d: %s", code, stderr)
	}

	socket := serve(t, &fakeDaemon{doctor: admin.Doctor{Node: "db2"}})
	stdout, _, code := runCLI(t.Context(), "doctor", "--config", file, "--socket", socket)
	if code != 1 || !strings.Contains(stdout, "FAIL  certificates: "+cause) {
		t.Errorf("doctor: exit code %d: %s", code, stdout)
	}
}
