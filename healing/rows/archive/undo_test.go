package archive

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
)

// repeatedRows returns the first transaction with row events of a real log, in which the first such event is repeated
// until the copies have about size bytes.
func repeatedRows(t *testing.T, size int) *ErrantTransactions {
	t.Helper()
	const writeRowsV1 = 23
	log, err := os.ReadFile("../../../watchdog/mysql/rowlog/testdata/mariadb.000001")
	if err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(t.TempDir(), "log.000001")
	formatStart := int64(len(rowlog.Magic))
	tx := binlog.Transaction{Format: binlog.FileRange{File: path, Offset: formatStart, Length: rowlog.ParseHeader(log[formatStart:]).Length}}
	written := slices.Clone(log[:formatStart])
	start, repeated := 0, false
	for rest, done := log[formatStart:], false; !done; {
		header := rowlog.ParseHeader(rest)
		event := rest[:header.Length]
		rest = rest[header.Length:]

		switch {
		case header.Type == rowlog.MariaDBGTIDEvent:
			start, tx.GTID = len(written), rowlog.ParseGTID(header.Type, header.ServerID, event[rowlog.HeaderSize:])
		case header.Type == writeRowsV1 && !repeated:
			event, repeated = bytes.Repeat(event, size/len(event)), true
		}
		written = append(written, event...)
		done = repeated && header.Type == rowlog.XIDEvent
	}

	if err := os.WriteFile(path, written, 0o600); err != nil {
		t.Fatal(err)
	}
	tx.Events = []binlog.FileRange{{File: path, Offset: int64(start), Length: int64(len(written) - start)}}
	return &ErrantTransactions{finder: &Finder{}, transactions: []binlog.Transaction{tx}}
}

// peakLiveBytes returns the largest live heap that a collection has found while work ran.
func peakLiveBytes(work func()) (peak uint64) {
	defer debug.SetGCPercent(debug.SetGCPercent(50))
	runtime.GC()

	done := make(chan struct{})
	var sampler sync.WaitGroup
	sampler.Go(func() {
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		for running := true; running; {
			select {
			case <-done:
				running = false
			case <-time.After(time.Millisecond):
			}
			metrics.Read(live)
			peak = max(peak, live[0].Value.Uint64())
		}
	})
	work()
	close(done)
	sampler.Wait()
	return peak
}

func TestPlanningAFlashbackKeepsNoRows(t *testing.T) {
	const size = 16 << 20
	errant := repeatedRows(t, size)

	var plan UndoPlan
	var err error
	peak := peakLiveBytes(func() { plan, err = errant.PlanUndo(t.Context()) })
	if err != nil || len(plan.Tables) != 1 {
		t.Fatalf("%d tables: %v", len(plan.Tables), err)
	}
	if peak > size/2 {
		t.Errorf("planning for %d MB of rows kept %d MB", size>>20, peak>>20)
	}
}

func TestFlashbackHasTheRowsOfItsPlan(t *testing.T) {
	errant := repeatedRows(t, 16<<10)
	plan, planErr := errant.PlanUndo(t.Context())
	undo, err := errant.Undo(t.Context())
	if err := errors.Join(planErr, err); err != nil {
		t.Fatal(err)
	}

	rows := plan.Rows()
	if len(rows) != 1 || !strings.HasPrefix(strings.ReplaceAll(rows[0], ",", ""), fmt.Sprint(len(undo.Changes), " rows in ")) || undo.From != plan.From {
		t.Errorf("the plan has %q from %v, and the flashback %d rows from %v", rows, plan.From, len(undo.Changes), undo.From)
	}
}

// A statement has no event that ends it, so the last one in a log looks like a transaction that is still being written.
func TestStatementAtTheEndOfTheLogPreventsAFlashback(t *testing.T) {
	errant := repeatedRows(t, 16<<10)
	last := errant.transactions[0]
	path := last.Format.File
	log, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}

	const standalone = 1
	gtid := append(binary.LittleEndian.AppendUint64(nil, 999), 0, 0, 0, 0, standalone, 0, 0, 0, 0, 0, 0)
	statement := append(make([]byte, 14), "ALTER TABLE cmp.t ADD extra INT"...) // after empty fixed fields
	ddl := slices.Concat(newEvent(rowlog.MariaDBGTIDEvent, gtid), newEvent(rowlog.QueryEvent, statement))
	if err := os.WriteFile(path, slices.Concat(log, ddl), 0o600); err != nil {
		t.Fatal(err)
	}
	last.GTID = "0-0-999"
	last.Events = []binlog.FileRange{{File: path, Offset: int64(len(log)), Length: int64(len(ddl))}}
	errant.transactions = append(errant.transactions, last)

	plan, err := errant.PlanUndo(t.Context())
	if _, refused := errors.AsType[*NotArchivableError](err); !refused {
		t.Errorf("the plan has only %q: %v", plan.Rows(), err)
	}
}

// newEvent returns an event of server 0, with a checksum.
func newEvent(kind byte, body []byte) []byte {
	event := append(make([]byte, rowlog.HeaderSize), body...)
	event[rowlog.TypeOffset] = kind
	binary.LittleEndian.PutUint32(event[rowlog.LengthOffset:], uint32(len(event)+crc32.Size))
	return binary.LittleEndian.AppendUint32(event, crc32.ChecksumIEEE(event))
}

func TestTransactionInTheRelayLogPreventsAFlashback(t *testing.T) {
	errant := repeatedRows(t, 16<<10)
	errant.inRelayLogs = "0-1-29"
	_, err := errant.PlanUndo(t.Context())
	if refusal, ok := errors.AsType[*NotArchivableError](err); !ok || !strings.Contains(refusal.Reason, "0-1-29") {
		t.Errorf("the plan ends with: %v", err)
	}
}
