package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"resilver/watchdog/gtidset"
	"resilver/watchdog/model"
	"resilver/watchdog/mysql"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/mysql/rowlog"
	"resilver/watchdog/state"
)

// Finder is where a server's transactions can be found.
type Finder struct {
	Datadir            string
	Paths              map[string]string // the variables that name places on disk
	Self               state.Observation // with all that it has executed
	Primary            state.Observation
	PrimaryAtDetection state.Observation // the primary when they were found: it may have written past their numbers since
	// Objects lists what was made by SQL here, and PrimaryObjects by its names what the primary
	// has. Of these PrimaryContents says which are in MEMORY.
	Objects         func(ctx context.Context) ([]mysql.Object, error)
	PrimaryObjects  func(ctx context.Context) ([]string, error)
	PrimaryContents model.Contents

	durable map[string]bool // whether a restart keeps their rows, here or there; once it was asked
}

// NotArchivableError is why what only a node has cannot be archived, now or later.
type NotArchivableError struct{ Reason string }

func (e *NotArchivableError) Error() string { return e.Reason }

// ErrantTransactions are the transactions of a set, each one whole in the server's logs.
type ErrantTransactions struct {
	finder       *Finder
	set          string
	transactions []binlog.Transaction
}

// Count are how many they are.
func (f *ErrantTransactions) Count() int { return len(f.transactions) }

// Bytes are how long their events are.
func (f *ErrantTransactions) Bytes() (n int64) {
	for _, t := range f.transactions {
		for _, p := range t.Events {
			n += p.Length
		}
	}
	return n
}

// Find finds, in a server's own logs, the transactions of set, which the
// primary lacks; kept are those that are archived already. An answer is all of
// them: what was executed comes from the binary logs, which are read back to a
// file that begins before all of set, and what was only received from the
// relay logs. An *NotArchivableError does not pass by asking again.
func (t *Finder) Find(ctx context.Context, set, kept string) (*ErrantTransactions, error) {
	known, err := gtidset.Union(t.PrimaryAtDetection.Executed, kept)
	if err != nil {
		return nil, err
	}
	q := binlog.Query{NoneBefore: func(head string) (bool, error) {
		before, err := state.ErrantGTIDs(head, t.Self.ServerID, t.PrimaryAtDetection)
		if err == nil {
			before, err = gtidset.Subtract(before, kept)
		}
		return before == "", err
	}}
	if q.Match, err = binlog.SetMatcher(t.Self.Flavor, set, known); err != nil {
		return nil, err
	}
	list, err := t.findInBinaryLogs(ctx, q)
	if err != nil {
		return nil, markPermanent(err)
	}
	left, err := t.notInList(set, list)
	if err == nil && left != "" {
		list, err = t.addFromRelayLogs(ctx, q, list)
	}
	if err == nil {
		err = t.checkComplete(set, known, list)
	}
	if err != nil {
		return nil, markPermanent(err)
	}
	return &ErrantTransactions{t, set, list}, nil
}

// markPermanent tells what asking again does not cure.
func markPermanent(err error) error {
	if errors.Is(err, rowlog.ErrEncrypted) {
		return &NotArchivableError{err.Error()}
	}
	return err
}

func (t *Finder) findInBinaryLogs(ctx context.Context, q binlog.Query) ([]binlog.Transaction, error) {
	if !t.Self.LogBin {
		return nil, nil
	}
	list, settled, err := binlog.LogsOf(t.Datadir, t.Paths, "log_bin", false).Find(ctx, q)
	if err != nil {
		return nil, fmt.Errorf("read the binary logs: %w", err)
	}
	if !settled {
		return nil, &NotArchivableError{"the binary logs do not go back far enough: the earliest of these transactions were purged"}
	}
	return list, nil
}

// addFromRelayLogs adds what is in the relay logs alone.
func (t *Finder) addFromRelayLogs(ctx context.Context, q binlog.Query, list []binlog.Transaction) ([]binlog.Transaction, error) {
	channels, err := binlog.Channels(binlog.LogsOf(t.Datadir, t.Paths, "relay_log", true))
	if err != nil {
		return nil, fmt.Errorf("read the relay logs: %w", err)
	}
	have := map[string]bool{}
	for _, tx := range list {
		have[tx.GTID] = true
	}
	for _, channel := range channels {
		found, _, err := channel.Find(ctx, q)
		if err != nil {
			return nil, fmt.Errorf("read the relay logs: %w", err)
		}
		for _, tx := range found {
			if !have[tx.GTID] {
				have[tx.GTID], list = true, append(list, tx)
			}
		}
	}
	return list, nil
}

// checkComplete proves that nothing of set is missing. On MariaDB a number stands for
// all before it of the same writer. What this server wrote itself is all in its
// binary logs, from the file on that begins before it; what came from others
// must be there number by number.
func (t *Finder) checkComplete(set, known string, list []binlog.Transaction) error {
	left, err := t.notInList(set, list)
	if err != nil {
		return err
	}
	if left != "" {
		return &NotArchivableError{"missing or incomplete in the binary and relay logs: " + left}
	}
	if t.Self.Flavor != "mariadb" {
		return nil
	}
	executed, err := binlog.SetMatcher(t.Self.Flavor, t.Self.Executed, "")
	if err != nil {
		return err
	}
	foreign := slices.DeleteFunc(strings.Split(set, ","), func(gtid string) bool {
		return strings.Contains(gtid, fmt.Sprintf("-%d-", t.Self.ServerID)) && executed(gtid)
	})
	logged := ""
	if t.Self.LogBin && t.Self.LogUpdates {
		logged = t.Self.Replicated
	}
	if err := binlog.Contiguous(strings.Join(foreign, ","), known, logged, list); err != nil {
		return &NotArchivableError{err.Error()}
	}
	return nil
}

// notInList is what of set is not in a list.
func (t *Finder) notInList(set string, list []binlog.Transaction) (string, error) {
	have, err := binlog.SetOf(t.Self.Flavor, list)
	if err != nil {
		return "", err
	}
	return gtidset.Subtract(set, have)
}

// CheckGTIDReuse refuses to archive a set whose numbers the rebuilt server, with a
// copy that has executed copied, could give to other transactions. On MySQL
// nothing is refused: it gets another server_uuid, see mysql.ReusableGTIDs.
func CheckGTIDReuse(set, copied string, self state.Observation) error {
	again, err := mysql.ReusableGTIDs(set, copied, self)
	if err == nil && again != "" && self.Flavor == "mariadb" {
		err = &NotArchivableError{fmt.Sprintf("the rebuilt server would reuse GTIDs %s, because the primary has not reached those sequence numbers", again)}
	}
	return err
}

// Last returns the last of the transactions; ok is false if there are none.
func (f *ErrantTransactions) Last() (last binlog.Transaction, ok bool) {
	if len(f.transactions) == 0 {
		return last, false
	}
	return f.transactions[len(f.transactions)-1], true
}
