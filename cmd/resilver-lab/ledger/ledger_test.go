package ledger

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
)

var errReadOnly = &mysql.MySQLError{Number: 1290}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestErrorsAreClassifiedAsFailedOrUnknown(t *testing.T) {
	for name, c := range map[string]struct {
		err  error
		want Outcome
	}{
		"OK":                 {nil, Acknowledged},
		"read-only":          {fmt.Errorf("COMMIT: %w", errReadOnly), Failed},
		"not sent":           {driver.ErrBadConn, Failed},
		"connection refused": {&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}, Failed},
		"connection reset":   {&net.OpError{Op: "read", Err: syscall.ECONNRESET}, Unknown},
		"connection lost":    {mysql.ErrInvalidConn, Unknown},
		"timeout":            {context.DeadlineExceeded, Unknown},
		"killed":             {&mysql.MySQLError{Number: 1317}, Unknown},
	} {
		var l Ledger
		if got := l.Record(l.Begin(), c.err); got != c.want {
			t.Errorf("%s: the outcome is %s, want %s", name, got, c.want)
		}
	}
}

func TestOnlyAcknowledgedRowsCanBeLost(t *testing.T) {
	var l Ledger
	l.StartAt(11)
	for _, err := range []error{nil, errReadOnly, mysql.ErrInvalidConn, nil} {
		l.Record(l.Begin(), err)
	}

	for present, want := range map[string][]uint64{
		"11\n14\n":     nil,
		"11\n13\n14\n": nil,
		"11\n13\n":     {14}, // as many rows as were acknowledged, but not the same
		"":             {11, 14},
	} {
		rows, err := ParseRows(present)
		must(t, err)

		var lost []uint64
		for _, c := range l.Commits().Missing(rows) {
			lost = append(lost, c.ID)
		}
		if !slices.Equal(lost, want) {
			t.Errorf("with the rows %q, %v are lost, want %v", present, lost, want)
		}
	}

	if _, err := ParseRows("ERROR 1146"); err == nil {
		t.Error("an error message was read as rows")
	}
}

func TestChangedFindsRowsWithAnotherChecksum(t *testing.T) {
	commits := Commits{{ID: 1, Checksum: 10}, {ID: 2, Checksum: 20}, {ID: 3, Checksum: 30}}
	if got := commits.Changed(Rows{1: 10, 2: 21}); !slices.Equal(got, commits[1:2]) {
		t.Errorf("the changed rows are %+v", got)
	}
}

func TestFailedWritesAndLoginsAreRecorded(t *testing.T) {
	var l Ledger
	l.Record(l.Begin(), nil)
	l.Record(l.Begin(), mysql.ErrInvalidConn)
	l.RecordLoginFailure(7, context.DeadlineExceeded)

	all := l.Failures(time.Time{})
	if len(all) != 2 || all[0].Outcome != Unknown || all[0].Connecting {
		t.Fatalf("the failures are %+v", all)
	}
	if login := all[1]; login.Outcome != Failed || !login.Connecting || login.Session != 7 {
		t.Errorf("the failed login is %+v", login)
	}
	if later := l.Failures(all[1].At); len(later) > 0 {
		t.Errorf("failures after the last one: %+v", later)
	}

	totals := l.Totals()
	if totals.Acknowledged != 1 || totals.Errors != 2 || !errors.Is(totals.LastError, context.DeadlineExceeded) {
		t.Errorf("the totals are %+v", totals)
	}
}

func TestConcurrentClientsGetDistinctIDsAndSortedCommits(t *testing.T) {
	const clients, writes = 8, 500
	var l Ledger
	var running sync.WaitGroup
	for range clients {
		running.Go(func() {
			for range writes {
				l.Record(l.Begin(), nil)
			}
		})
	}
	running.Wait()

	ids := map[uint64]bool{}
	for _, c := range l.Commits() {
		ids[c.ID] = true
	}
	if len(ids) != clients*writes {
		t.Errorf("%d distinct ids, want %d", len(ids), clients*writes)
	}
	if !slices.IsSortedFunc(l.Commits(), func(a, b Commit) int { return a.Acknowledged.Compare(b.Acknowledged) }) {
		t.Error("the commits are not in the order of their acknowledgement")
	}
}

func TestCommitsRoundTripThroughAFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "acknowledged")
	requireCommits := func(want ...Commit) {
		t.Helper()
		got, err := ReadFile(path)
		if err != nil || !slices.Equal(got, want) {
			t.Fatalf("the file has %+v, want %+v: %v", got, want, err)
		}
	}
	requireCommits()

	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	must(t, err)
	defer file.Close()

	first := Commit{ID: 1, Checksum: 1<<32 - 1}
	second := Commit{ID: 1 << 40, Checksum: 2}
	must(t, WriteFile(path, Commits{first}))
	must(t, Append(file, second))
	requireCommits(first, second)

	reused := Commit{ID: second.ID, Checksum: 3}
	must(t, Append(file, reused))
	requireCommits(first, reused)

	must(t, os.WriteFile(path, []byte("1 2\n3\n"), 0o644))
	if _, err := ReadFile(path); err == nil {
		t.Error("a line without a checksum was accepted")
	}
}
