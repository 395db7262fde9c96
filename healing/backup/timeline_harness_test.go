package backup

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/config"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/state"
)

// at returns a time in the history of a test.
func at(second float64) time.Time {
	return time.Unix(1_790_000_000, 0).Add(time.Duration(second * float64(time.Second)))
}

// testTimeline writes a timeline of made-up transactions, and remembers them.
type testTimeline struct {
	*Timeline
	t         *testing.T
	mariaDB   bool
	writer    int    // the server that writes now
	sequence  uint64 // of the last transaction
	executed  gtidset.Builder
	committed []committed
	inBackup  map[string]int // how many transactions each backup has
}

type committed struct {
	gtid   gtidset.GTID
	second int
	events []byte
}

func onBothEngines(t *testing.T, test func(t *testing.T, mariaDB bool)) {
	t.Run("mysql", func(t *testing.T) { test(t, false) })
	t.Run("mariadb", func(t *testing.T) { test(t, true) })
}

func newStore(t *testing.T) *Repository { return open(t, config.Backup{Store: t.TempDir()}) }

// newTestTimeline starts a timeline after the transaction number 10. The cluster's ID is its name with "-id".
func newTestTimeline(t *testing.T, r *Repository, mariaDB bool, cluster string, number int, started float64) *testTimeline {
	h := &testTimeline{t: t, mariaDB: mariaDB, writer: 1, inBackup: map[string]int{}}
	for range 10 {
		h.nextTransaction()
	}
	var err error
	h.Timeline, err = r.StartTimeline(t.Context(), TimelineInfo{Cluster: cluster, ClusterID: cluster + "-id", Number: number,
		Started: state.StampOf(at(started)), Start: h.executed.Set()})
	must(t, err)
	return h
}

// standardTimeline has these segments, a failover, and the backups b1 and b2 within the segments 2 and 6.
//
//	segment   1    2        3   4   5       6        7   8
//	until     10.5 20       30  40  50.9    60       70  80
//	commits   3 3  11 15 19         41 51   51 55 58 65  70 75
func standardTimeline(t *testing.T, r *Repository, mariaDB bool) *testTimeline {
	h := newTestTimeline(t, r, mariaDB, "orders", 1, 0)
	h.segment(10.5, 3, 3)
	h.commit(11)
	h.backup("b1", 14)
	h.segment(20, 15, 19)
	h.segment(30)
	h.segment(40)
	h.writer = 2
	h.segment(50.9, 41, 51)
	h.commit(51, 55)
	h.backup("b2", 62)
	h.segment(60, 58)
	h.writer = 1
	h.segment(70, 65)
	h.segment(80, 70, 75)
	return h
}

func event(kind byte, server int, body []byte) []byte {
	e := make([]byte, rowlog.HeaderSize)
	e[rowlog.TypeOffset], e[rowlog.ServerIDOffset] = kind, byte(server)
	binary.LittleEndian.PutUint32(e[rowlog.LengthOffset:], uint32(len(e)+len(body)))
	return append(e, body...)
}

var formatEvent = event(rowlog.FormatEvent, 1, make([]byte, 100))

// nextTransaction returns the next GTID and its event.
func (h *testTimeline) nextTransaction() (gtidset.GTID, []byte) {
	h.sequence++
	number := binary.LittleEndian.AppendUint64(nil, h.sequence)
	kind, body := byte(rowlog.GTIDEvent), slices.Concat([]byte{0}, bytes.Repeat([]byte{byte(h.writer)}, 16), number)
	if h.mariaDB {
		kind, body = rowlog.MariaDBGTIDEvent, append(number, 0, 0, 0, 0, 0)
	}
	gtid, err := gtidset.ParseGTID(rowlog.ParseGTID(kind, uint32(h.writer), body))
	must(h.t, err)
	h.executed.Add(gtid)
	return gtid, event(kind, h.writer, body)
}

// commit adds a transaction for each of the seconds. Its content is unique in the store.
func (h *testTimeline) commit(seconds ...int) {
	for _, second := range seconds {
		gtid, events := h.nextTransaction()
		events = append(events, event(rowlog.XIDEvent, h.writer, []byte(h.dir()+gtid.String()))...)
		h.committed = append(h.committed, committed{gtid, second, events})
	}
}

// pending returns the next segment, which has all transactions that are not archived yet.
func (h *testTimeline) pending(until float64) (Segment, func(io.Writer) error) {
	s := Segment{After: h.executed.Set(), Until: state.StampOf(at(until))}
	log := append([]byte(rowlog.Magic), formatEvent...)
	for _, c := range h.committed {
		if !h.Last.After.HasReached(c.gtid) {
			s.Transactions++
			s.Commits = append(s.Commits, Commits{at(float64(c.second)).Unix(), 1})
			log = append(log, c.events...)
		}
	}
	return s, func(w io.Writer) error {
		_, err := w.Write(log)
		return err
	}
}

func (h *testTimeline) segment(until float64, seconds ...int) {
	h.t.Helper()
	h.commit(seconds...)
	s, write := h.pending(until)
	must(h.t, h.Append(h.t.Context(), s, write))
}

// backup saves a backup with the transactions so far. Like a rebuilt MariaDB, it lists only the last writer.
func (h *testTimeline) backup(id string, taken float64) {
	save(h.t, h.repo, newDatadir(h.t, 1), Manifest{ID: id, Cluster: h.Cluster, ClusterID: h.ClusterID, Scheduled: true,
		Taken: state.StampOf(at(taken)), Executed: h.executed.Set().Position().String()})
	h.inBackup[id] = len(h.committed)
}

// countBefore returns how many transactions were committed before a second.
func (h *testTimeline) countBefore(second int) int {
	return len(slices.DeleteFunc(slices.Clone(h.committed), func(c committed) bool { return c.second >= second }))
}

func (h *testTimeline) descriptionPath(number int) string {
	return filepath.Join(h.repo.String(), h.segmentJSON(number))
}

func (h *testTimeline) dataPath(number int) string {
	paths, _ := filepath.Glob(fmt.Sprintf("%s/%0*d-*", h.Location(), segmentDigits, number))
	if len(paths) != 1 {
		h.t.Fatalf("segment %d has the objects %v", number, paths)
	}
	return paths[0]
}

// restore plans a restore, and returns the events that it would apply, without format descriptions.
func (h *testTimeline) restore(req RecoveryRequest) (rec *Recovery, applied []byte, err error) {
	if rec, err = h.repo.PlanRecovery(h.t.Context(), req); err != nil {
		return nil, nil, err
	}
	var done int64
	executed, _ := rec.Backup.executed()
	for source := rec.Source(func(d, _ int64) { done = d }); ; {
		var log bytes.Buffer
		piece, err := source.Next(h.t.Context(), &log)
		if err == io.EOF { //nolint:errorlint // the replay compares it like this
			if done != int64(rec.Segments()) || !executed.Position().Equal(rec.Executed.Position()) {
				h.t.Errorf("ended after %d of %d segments, at %s instead of %s", done, rec.Segments(), executed, rec.Executed)
			}
			return rec, applied, nil
		}
		if err != nil {
			return rec, applied, err
		}

		count := 0
		must(h.t, binlog.Filter(io.Discard, strings.NewReader(rowlog.Magic+log.String()), func(gtidset.GTID) bool { count++; return false }))
		events, hasFormat := bytes.CutPrefix(log.Bytes(), formatEvent)
		if !hasFormat || count != piece.Transactions {
			h.t.Errorf("%s has %d transactions instead of %d, or no format description", piece.Name, count, piece.Transactions)
		}
		applied, executed = append(applied, events...), piece.Executed
	}
}

// requireRestores checks that a restore uses this backup, and ends with the first count transactions.
func (h *testTimeline) requireRestores(req RecoveryRequest, backup string, count int) *Recovery {
	h.t.Helper()
	rec, applied, err := h.restore(req)
	if err != nil {
		h.t.Fatalf("%+v: %v", req, err)
	}
	var want []byte
	for _, c := range h.committed[h.inBackup[backup]:count] {
		want = append(want, c.events...)
	}
	if rec.Backup.ID != backup || !bytes.Equal(applied, want) {
		h.t.Fatalf("%+v: applied %q to %s, want %q and %s", req, applied, rec.Backup.ID, want, backup)
	}
	return rec
}

// requireFails checks that a restore fails with one of the errors, and a message that contains text.
func (h *testTimeline) requireFails(req RecoveryRequest, text string, want ...error) {
	h.t.Helper()
	_, _, err := h.restore(req)
	if !slices.ContainsFunc(want, func(target error) bool { return errors.Is(err, target) }) || !strings.Contains(err.Error(), text) {
		h.t.Fatalf("%+v: got %v, want %v with %q", req, err, want, text)
	}
}

func toTime(second float64) RecoveryRequest { return RecoveryRequest{Target: Target{Time: at(second)}} }

// before returns the request that restores the first count transactions by GTID.
func (h *testTimeline) before(count int) RecoveryRequest {
	return RecoveryRequest{Target: Target{Before: h.committed[count].gtid}}
}

func (req RecoveryRequest) from(backup string) RecoveryRequest {
	req.Backup = backup
	return req
}
