package archive

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"resilver/healing/node/datadir"
	"resilver/watchdog/gtidset"
	"resilver/watchdog/mysql/binlog"
	"resilver/watchdog/state"
)

// Save writes the transactions to dir as binary logs that mysqlbinlog or mariadb-binlog can replay. It reads the files
// back, and fails unless they contain exactly the errant set. It then adds the files to the manifest m, and saves and
// returns that manifest.
func (e *ErrantTransactions) Save(dir datadir.Archive, m Manifest) (Manifest, error) {
	m.Files = append([]File{}, m.Files...)
	segments, err := e.splitIntoSegments()
	if err != nil {
		return m, err
	}

	saved := ""
	for _, segment := range segments {
		name := fmt.Sprintf("%02d-%s", len(m.Files)+1, filepath.Base(segment.transactions[0].Events[0].File))
		file, err := e.writeSegment(dir, name, segment)
		if err != nil {
			return m, err
		}
		if saved, err = gtidset.Union(saved, file.GTIDs); err != nil {
			return m, err
		}

		m.Files = append(m.Files, file)
		m.Transactions += file.Transactions
		m.Bytes += file.Bytes
	}

	if err := checkSameSet(e.set, saved); err != nil {
		return m, fmt.Errorf("the archive does not match the errant transactions: %w", err)
	}
	if m.GTIDs, err = gtidset.Union(m.GTIDs, saved); err != nil {
		return m, err
	}
	return m.Save(dir, e.finder.Self)
}

// Save writes the manifest to the archive directory dir, in place of any earlier one. It first fills in the time, the
// server's identity and the commands that replay the archive. It returns the completed manifest.
func (m Manifest) Save(dir datadir.Archive, self state.Observation) (Manifest, error) {
	m.Version = 1
	m.Time = state.StampOf(time.Now())
	m.Flavor = self.Flavor
	m.ServerVersion = self.Version
	m.ServerUUID = self.ServerUUID
	m.ServerID = self.ServerID
	m.Files = append([]File{}, m.Files...)
	m.Replay = replayCommands(m)

	data, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return m, err
	}
	return m, dir.Replace(ManifestName, append(data, '\n'))
}

// logSegment is the content of one archive file.
type logSegment struct {
	transactions []binlog.Transaction
	skipReason   string // see File.SkipReason
}

// splitIntoSegments divides the transactions into segments, each of which becomes one archive file. Transactions that
// only empty or drop something get separate segments, which the replay commands skip. For example, a restarted server
// logs a TRUNCATE for each MEMORY table, and replaying that would empty the primary's table.
func (e *ErrantTransactions) splitIntoSegments() ([]logSegment, error) {
	var segments []logSegment
	for _, group := range groupByFormat(e.transactions) {
		replayed := logSegment{}
		skipped := logSegment{skipReason: reasonAutomatic}
		for _, t := range group {
			effect, err := binlog.Describe(t, e.finder.Self.ServerID)
			if err != nil {
				return nil, err
			}
			if effect.OnlyRemoves {
				skipped.transactions = append(skipped.transactions, t)
			} else {
				replayed.transactions = append(replayed.transactions, t)
			}
		}
		segments = append(segments, replayed, skipped)
	}
	return slices.DeleteFunc(segments, func(s logSegment) bool { return len(s.transactions) == 0 }), nil
}

// groupByFormat groups consecutive transactions that share a format description event. Each group needs its own archive
// file. If such an event is in the middle of a file, mysqlbinlog or mariadb-binlog does not end the transaction before
// it.
func groupByFormat(list []binlog.Transaction) [][]binlog.Transaction {
	var groups [][]binlog.Transaction
	for i, t := range list {
		if i == 0 || t.Format != list[i-1].Format {
			groups = append(groups, nil)
		}
		last := len(groups) - 1
		groups[last] = append(groups[last], t)
	}
	return groups
}

// writeSegment writes one archive file, and reads it back to verify its GTIDs.
func (e *ErrantTransactions) writeSegment(dir datadir.Archive, name string, segment logSegment) (File, error) {
	file := File{Name: name, SkipReason: segment.skipReason}
	hash := sha256.New()
	err := dir.Create(name, func(w *os.File) error {
		if err := binlog.Extract(io.MultiWriter(w, hash), segment.transactions); err != nil {
			return err
		}
		info, err := w.Stat()
		if err != nil {
			return err
		}
		file.Bytes = info.Size()
		return nil
	})
	if err != nil {
		return file, err
	}
	file.SHA256 = hex.EncodeToString(hash.Sum(nil))

	want, err := binlog.SetOf(segment.transactions)
	if err != nil {
		return file, err
	}
	file.GTIDs, file.Transactions, err = binlog.CheckExtracted(filepath.Join(dir.Ref.Path, name))
	if err == nil && file.Transactions != len(segment.transactions) {
		err = fmt.Errorf("it contains %d transactions, expected %d", file.Transactions, len(segment.transactions))
	}
	if err == nil {
		err = checkSameSet(want, file.GTIDs)
	}
	if err != nil {
		return file, fmt.Errorf("read %s back from the archive: %w", name, err)
	}

	file.Sources = sourceRanges(segment.transactions)
	return file, nil
}

// sourceRanges returns the byte ranges of the transactions' events, with adjacent ones merged.
func sourceRanges(list []binlog.Transaction) (ranges []FileRange) {
	for _, t := range list {
		for _, event := range t.Events {
			last := len(ranges) - 1
			if last >= 0 && ranges[last].File == event.File && ranges[last].To == event.Offset {
				ranges[last].To += event.Length
			} else {
				ranges = append(ranges, FileRange{event.File, event.Offset, event.Offset + event.Length})
			}
		}
	}
	return ranges
}

// checkSameSet returns an error that lists the differences between two GTID sets, if there are any.
func checkSameSet(want, have string) error {
	missing, err := gtidset.Subtract(want, have)
	if err != nil {
		return err
	}
	unexpected, err := gtidset.Subtract(have, want)
	if err != nil {
		return err
	}

	if missing != "" || unexpected != "" {
		return fmt.Errorf("missing %q, unexpected %q", missing, unexpected)
	}
	return nil
}
