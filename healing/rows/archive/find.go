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

// Finder locates transactions in a server's binary and relay logs.
type Finder struct {
	Datadir string
	Paths   map[string]string // the server variables that hold paths
	Self    state.Observation // must include the executed GTIDs
	Primary state.Observation
	// PrimaryAtDetection is the primary when the errant transactions were detected. It may have passed their sequence
	// numbers since.
	PrimaryAtDetection state.Observation
	// Objects lists this server's schema objects and accounts, and PrimaryObjects the keys of the primary's.
	Objects        func(ctx context.Context) ([]mysql.Object, error)
	PrimaryObjects func(ctx context.Context) ([]string, error)
	// Server decrypts encrypted binary logs. It may be nil, and is not used if Self is unreachable.
	Server rowlog.Server
	// PrimaryContents tells which of the primary's tables use the MEMORY engine.
	PrimaryContents model.Contents

	durable map[string]bool // by object key: whether its data survives a restart on either server; loaded lazily
}

// NotArchivableError means that errant transactions cannot be archived, and that a retry will not help.
type NotArchivableError struct{ Reason string }

func (e *NotArchivableError) Error() string { return e.Reason }

// ErrantTransactions are the transactions of a GTID set, each of which is complete in the server's logs.
type ErrantTransactions struct {
	finder       *Finder
	set          string
	transactions []binlog.Transaction
	inRelayLogs  string // the GTIDs that the binary logs lack
}

// Count returns the number of transactions.
func (e *ErrantTransactions) Count() int { return len(e.transactions) }

// Bytes returns the total size of the transactions' events.
func (e *ErrantTransactions) Bytes() (total int64) {
	for _, t := range e.transactions {
		for _, event := range t.Events {
			total += event.Length
		}
	}
	return total
}

// Find locates all transactions of an errant GTID set in the server's logs, and fails if one is missing. handledGTIDs
// lists errant transactions that the caller has already dealt with, so they need not be found again.
//
// Executed transactions come from the binary logs. These are searched from the newest file back to the one with the
// first errant transaction. Transactions that were only received come from the relay logs. If the error is a
// *NotArchivableError, a retry will not help. If the binary logs are encrypted, the result can be used only until ctx
// ends.
func (f *Finder) Find(ctx context.Context, set, handledGTIDs string) (*ErrantTransactions, error) {
	known, err := gtidset.Union(f.PrimaryAtDetection.Executed, handledGTIDs)
	if err != nil {
		return nil, err
	}

	query := binlog.Query{NoneBefore: func(earlierGTIDs string) (bool, error) {
		errant, err := state.ErrantGTIDs(earlierGTIDs, f.Self.ServerID, f.PrimaryAtDetection)
		if err == nil {
			errant, err = gtidset.Subtract(errant, handledGTIDs)
		}
		return errant == "", err
	}}
	if query.Match, err = binlog.SetMatcher(f.Self.Flavor, set, known); err != nil {
		return nil, err
	}

	found, inRelayLogs, err := f.search(ctx, query, set)
	if err != nil {
		return nil, markEncryptedNotArchivable(err)
	}
	if err := f.checkComplete(set, known, found); err != nil {
		return nil, markEncryptedNotArchivable(err)
	}
	return &ErrantTransactions{f, set, found, inRelayLogs}, nil
}

// search returns the transactions that match query in the binary logs. If any of wantedGTIDs is not among them, it adds
// the matches from the relay logs, and returns those GTIDs as missing.
func (f *Finder) search(ctx context.Context, query binlog.Query, wantedGTIDs string) (found []binlog.Transaction, missing string, err error) {
	found, err = f.findInBinaryLogs(ctx, query)
	if err != nil {
		return nil, "", err
	}

	missing, err = f.notInList(wantedGTIDs, found)
	if err != nil || missing == "" {
		return found, "", err
	}
	found, err = f.addFromRelayLogs(ctx, query, found)
	if errors.Is(err, rowlog.ErrEncrypted) {
		return nil, "", &NotArchivableError{"the relay logs are encrypted, so resilver cannot read transactions that are not in the binary logs: " + missing}
	}
	return found, missing, err
}

// runningServer returns the server that decrypts the binary logs, or nil if it is down.
func (f *Finder) runningServer() rowlog.Server {
	if !f.Self.Reachable {
		return nil
	}
	return f.Server
}

// markEncryptedNotArchivable turns the error for an encrypted log into a *NotArchivableError if there is no server to
// decrypt it. It returns other errors unchanged, including those of the server, which a retry may fix.
func markEncryptedNotArchivable(err error) error {
	if _, serverFailed := errors.AsType[*rowlog.ServerError](err); !serverFailed && errors.Is(err, rowlog.ErrEncrypted) {
		return &NotArchivableError{err.Error() + ", and only a running mysqld can decrypt it"}
	}
	return err
}

// findInBinaryLogs returns the transactions in the binary logs that match query, or none if binary logging is off. It
// returns a *NotArchivableError if the earliest of them have been purged.
func (f *Finder) findInBinaryLogs(ctx context.Context, query binlog.Query) ([]binlog.Transaction, error) {
	if !f.Self.LogBin {
		return nil, nil
	}

	found, reachedStart, err := binlog.LogsOf(f.Datadir, f.Paths, "log_bin", false).Through(f.runningServer()).Find(ctx, query)
	if err != nil {
		return nil, fmt.Errorf("read the binary logs: %w", err)
	}
	if !reachedStart {
		return nil, &NotArchivableError{"the binary logs do not go back far enough: the earliest of these transactions were purged"}
	}
	return found, nil
}

// addFromRelayLogs appends the matching transactions that are only in the relay logs.
func (f *Finder) addFromRelayLogs(ctx context.Context, query binlog.Query, list []binlog.Transaction) ([]binlog.Transaction, error) {
	channels, err := binlog.Channels(binlog.LogsOf(f.Datadir, f.Paths, "relay_log", true))
	if err != nil {
		return nil, fmt.Errorf("read the relay logs: %w", err)
	}

	have := map[string]bool{}
	for _, t := range list {
		have[t.GTID] = true
	}

	for _, channel := range channels {
		found, _, err := channel.Find(ctx, query)
		if err != nil {
			return nil, fmt.Errorf("read the relay logs: %w", err)
		}
		for _, t := range found {
			if !have[t.GTID] {
				have[t.GTID] = true
				list = append(list, t)
			}
		}
	}
	return list, nil
}

// checkComplete returns a *NotArchivableError unless list has every transaction of errantGTIDs. The transactions of
// knownGTIDs need not be in list, because the primary has them or they were dealt with earlier.
//
// A MariaDB GTID also stands for all earlier transactions of the same server, so finding that one GTID is not enough.
// The transactions that other servers wrote must be in list without a gap. Transactions that this server wrote need no
// such check. They are all in its binary logs, and the search went back past the first of them.
func (f *Finder) checkComplete(errantGTIDs, knownGTIDs string, list []binlog.Transaction) error {
	missing, err := f.notInList(errantGTIDs, list)
	if err != nil {
		return err
	}
	if missing != "" {
		return &NotArchivableError{"missing or incomplete in the binary and relay logs: " + missing}
	}
	if f.Self.Flavor != "mariadb" {
		return nil
	}

	executed, err := binlog.SetMatcher(f.Self.Flavor, f.Self.Executed, "")
	if err != nil {
		return err
	}
	foreign := slices.DeleteFunc(strings.Split(errantGTIDs, ","), func(gtid string) bool {
		return strings.Contains(gtid, fmt.Sprintf("-%d-", f.Self.ServerID)) && executed(gtid)
	})

	logged := ""
	if f.Self.LogBin && f.Self.LogUpdates {
		logged = f.Self.Replicated
	}
	if err := binlog.CheckContiguous(strings.Join(foreign, ","), knownGTIDs, logged, list); err != nil {
		return &NotArchivableError{err.Error()}
	}
	return nil
}

// notInList returns the GTIDs of set that no transaction in list has.
func (f *Finder) notInList(set string, list []binlog.Transaction) (string, error) {
	have, err := binlog.SetOf(list)
	if err != nil {
		return "", err
	}
	return gtidset.Subtract(set, have)
}

// CheckGTIDReuse returns a *NotArchivableError if a rebuilt MariaDB server could assign GTIDs of the errant set to
// other transactions. cloneGTIDs is the executed GTID set of the clone that the server would start on. On MySQL reuse
// is no obstacle, because the server gets a new server_uuid instead; see mysql.ReusableGTIDs.
func CheckGTIDReuse(set, cloneGTIDs string, self state.Observation) error {
	reusable, err := mysql.ReusableGTIDs(set, cloneGTIDs, self)
	if err == nil && reusable != "" && self.Flavor == "mariadb" {
		err = &NotArchivableError{fmt.Sprintf("the rebuilt server would reuse GTIDs %s, because the primary has not reached those sequence numbers", reusable)}
	}
	return err
}

// Last returns the last of the transactions; ok is false if there are none.
func (e *ErrantTransactions) Last() (last binlog.Transaction, ok bool) {
	if len(e.transactions) == 0 {
		return last, false
	}
	return e.transactions[len(e.transactions)-1], true
}
