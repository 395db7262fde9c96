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

// Save writes them as logs that the engine's tool replays, and the manifest
// anew: m with them added to what it had. It is proven by reading the files
// back: they hold exactly the set that was looked for, or it is an error.
func (f *ErrantTransactions) Save(dir datadir.Archive, m Manifest) (Manifest, error) {
	self := f.finder.Self
	m.Files = append([]File{}, m.Files...)
	have := ""
	parts, err := f.segments()
	if err != nil {
		return m, err
	}
	for _, part := range parts {
		file, err := f.writeSegment(dir, fmt.Sprintf("%02d-%s", len(m.Files)+1, filepath.Base(part.transactions[0].Events[0].File)), part)
		if err == nil {
			have, err = gtidset.Union(have, file.GTIDs)
		}
		if err != nil {
			return m, err
		}
		m.Files, m.Transactions, m.Bytes = append(m.Files, file), m.Transactions+file.Transactions, m.Bytes+file.Bytes
	}
	err = checkSameSet(f.set, have)
	if err != nil {
		return m, fmt.Errorf("the archive does not match the errant transactions: %w", err)
	}
	if m.GTIDs, err = gtidset.Union(m.GTIDs, have); err != nil {
		return m, err
	}
	return m.Save(dir, self)
}

// Save writes the manifest anew, of that server.
func (m Manifest) Save(dir datadir.Archive, self state.Observation) (Manifest, error) {
	m.Version, m.Time = 1, state.StampOf(time.Now())
	m.Flavor, m.ServerVersion, m.ServerUUID, m.ServerID = self.Flavor, self.Version, self.ServerUUID, self.ServerID
	m.Files, m.Replay = append([]File{}, m.Files...), replayCommands(m)
	text, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return m, err
	}
	return m, dir.Replace(ManifestName, append(text, '\n'))
}

// logSegment is what becomes one log of an archive.
type logSegment struct {
	transactions []binlog.Transaction
	skipReason   string // see File
}

// segments divides what was found by its format, and keeps apart what makes nothing:
// replayed, a TRUNCATE that a server has written for a table which its restart had
// emptied would empty the primary's.
func (f *ErrantTransactions) segments() ([]logSegment, error) {
	var out []logSegment
	for _, list := range groupByFormat(f.transactions) {
		data, rest := logSegment{}, logSegment{skipReason: reasonAutomatic}
		for _, t := range list {
			d, err := binlog.Describe(t, f.finder.Self.ServerID)
			if err != nil {
				return nil, err
			}
			to := &data
			if d.OnlyRemoves {
				to = &rest
			}
			to.transactions = append(to.transactions, t)
		}
		out = append(out, data, rest)
	}
	return slices.DeleteFunc(out, func(p logSegment) bool { return len(p.transactions) == 0 }), nil
}

// groupByFormat puts together what came from one file in one format: a format in the
// middle of a file would not end the transaction before it, for the tool.
func groupByFormat(list []binlog.Transaction) [][]binlog.Transaction {
	var out [][]binlog.Transaction
	for i, t := range list {
		if i == 0 || t.Format != list[i-1].Format {
			out = append(out, nil)
		}
		out[len(out)-1] = append(out[len(out)-1], t)
	}
	return out
}

// writeSegment writes one log of an archive and reads it back.
func (f *ErrantTransactions) writeSegment(a datadir.Archive, name string, p logSegment) (File, error) {
	out, list := File{Name: name, SkipReason: p.skipReason}, p.transactions
	sum := sha256.New()
	err := a.Create(name, func(w *os.File) error {
		if err := binlog.Extract(io.MultiWriter(w, sum), list); err != nil {
			return err
		}
		info, err := w.Stat()
		out.Bytes = info.Size()
		return err
	})
	if err != nil {
		return out, err
	}
	out.SHA256 = hex.EncodeToString(sum.Sum(nil))
	want, err := binlog.SetOf(f.finder.Self.Flavor, list)
	if err != nil {
		return out, err
	}
	out.GTIDs, out.Transactions, err = binlog.Check(f.finder.Self.Flavor, filepath.Join(a.Ref.Path, name))
	if err == nil && out.Transactions != len(list) {
		err = fmt.Errorf("it contains %d transactions, expected %d", out.Transactions, len(list))
	}
	if err == nil {
		err = checkSameSet(want, out.GTIDs)
	}
	if err != nil {
		return out, fmt.Errorf("read %s back from the archive: %w", name, err)
	}
	for _, tx := range list {
		for _, p := range tx.Events {
			if last := len(out.Sources) - 1; last >= 0 && out.Sources[last].File == p.File && out.Sources[last].To == p.Offset {
				out.Sources[last].To += p.Length
				continue
			}
			out.Sources = append(out.Sources, FileRange{p.File, p.Offset, p.Offset + p.Length})
		}
	}
	return out, nil
}

// checkSameSet says that two sets are the same.
func checkSameSet(want, have string) error {
	missing, err := gtidset.Subtract(want, have)
	if err != nil {
		return err
	}
	more, err := gtidset.Subtract(have, want)
	if err == nil && (missing != "" || more != "") {
		err = fmt.Errorf("missing %q, unexpected %q", missing, more)
	}
	return err
}
