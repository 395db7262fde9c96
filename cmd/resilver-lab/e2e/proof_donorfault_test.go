//go:build proof

package e2e

import (
	"context"
	"database/sql"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
	"resilver/watchdog/model"
)

// TestLockedDonor: another backup holds the lock that the donor's tool needs. That
// donor is left alone for a short while, and the next one heals the replica.
func TestLockedDonor(t *testing.T) {
	t.Parallel()
	c := upOn(t, lab.MariaDB, map[string]string{"rebuild.stall_timeout": "10s"})
	n, donor := c.Node(2), c.Node(3)
	held, release := context.WithCancel(t.Context())
	defer release()
	locked := make(chan error, 1)
	go func() {
		_ = donor.Session(held, func(ctx context.Context, conn *sql.Conn) error {
			_, err := conn.ExecContext(ctx, "BACKUP STAGE START")
			locked <- err
			<-held.Done()
			return nil
		})
	}()
	must(t, <-locked)
	breakIt(t, c, n, "duplicate-key")
	r := ended(t, n, 1, 2*time.Minute)
	if r.Outcome != model.Cancelled || r.Donor != donor.Name || !strings.Contains(r.DonorFault, "BACKUP STAGE") || !r.NotAttempted {
		t.Errorf("%s from %s: %s; donor fault %q", r.Outcome, r.Donor, r.Error, r.DonorFault)
	}
	if r := healed(t, n, 2); r.Donor != "db1" {
		t.Errorf("healed from %s, and not from the next donor", r.Donor)
	}
	equal(t, c)
}

// TestToolsOwnComplaint: the donor writes over its redo log faster than it is
// copied. What the tool advises is in history.
func TestToolsOwnComplaint(t *testing.T) {
	t.Parallel()
	c := upWith(t, lab.Options{Engine: lab.MariaDB, DataMB: 60, Mysqld: []string{"innodb_log_file_size=4M"},
		Set: map[string]string{"donor.max_rate": "2MiB", "donor.primary": "never"}})
	n, donor := c.Node(2), c.Node(3)
	must(t, c.Node(1).SQL(t.Context(), "CREATE TABLE lab.heavy (id INT PRIMARY KEY AUTO_INCREMENT, b LONGTEXT)"))
	writing, stop := context.WithCancel(t.Context())
	defer stop()
	go func() {
		for writing.Err() == nil {
			_ = c.Node(1).SQL(writing, "INSERT INTO lab.heavy (b) VALUES (REPEAT('x', 900000))", "DELETE FROM lab.heavy")
		}
	}()
	if code, said := resilver(t, n, "drill", "--from", donor.Name, "--follow"); code != 1 {
		t.Fatalf("a drill ends with exit code %d: %s", code, said)
	}
	if r := ended(t, n, 1, time.Minute); !strings.Contains(r.Error, "innodb_log_file_size") {
		t.Errorf("error %q", r.Error)
	}
}
