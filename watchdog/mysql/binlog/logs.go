package binlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"resilver/config/quote"
	"resilver/watchdog/sys/safefile"
)

// Logs are the binary logs of a server, or the relay logs of one channel.
type Logs struct {
	Datadir  string // where relative paths begin
	Basename string // path of the files without their number
	Index    string // path of the list of them
	Relay    bool
}

// LogsOf are the files that a server's variables of that kind name.
func LogsOf(datadir string, paths map[string]string, kind string, relay bool) Logs {
	base, index := paths[kind+"_basename"], paths[kind+"_index"]
	if index == "" {
		index = base + ".index"
	}
	return Logs{Datadir: datadir, Basename: base, Index: index, Relay: relay}
}

// GTIDs are the transactions that the logs tell of, as a list for a server of the flavour.
// The files are read from the last one back to one that begins with the set of
// all before it. MariaDB's relay logs have none of their own, so all of them
// are read.
func (l Logs) GTIDs(ctx context.Context, flavor string) (string, error) {
	files, err := l.files()
	if err != nil {
		return "", fmt.Errorf("list logs: %w", err)
	}
	s := &gtidSetBuilder{mariadb: flavor == "mariadb"}
	var next *fileSummary
	for i := len(files) - 1; i >= 0; i-- {
		var wrong error
		one, err := summarizeFile(files[i], l.Relay, next, func(gtid string) bool {
			wrong = cmp.Or(wrong, s.add(gtid))
			return false // a log may have millions, which are not to be kept one by one
		})
		if err := cmp.Or(err, wrong, ctx.Err()); err != nil {
			return "", err
		}
		if one.previousGTIDs != nil {
			s.addList(*one.previousGTIDs)
			return s.String(), nil
		}
		next = &one
	}
	if !s.mariadb || !l.Relay {
		return "", fmt.Errorf("read the logs in %s: none begins with the GTID set of the previous logs", l.Index)
	}
	return s.String(), nil
}

// maxIndexBytes bounds the list of logs, in bytes.
const maxIndexBytes = 64 << 20

// files are those of the index, oldest first, and any that is there with a
// number after the last of them: a crash may have come before it was listed.
func (l Logs) files() ([]string, error) {
	text, err := safefile.ReadFile(l.resolve(l.Index), maxIndexBytes)
	if err != nil {
		return nil, err
	}
	var out []string
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line != "" {
			out = append(out, l.resolve(line))
		}
	}
	last := uint64(0)
	if len(out) > 0 {
		if last, err = sequenceNumber(out[len(out)-1]); err != nil {
			return nil, err
		}
	}
	base := l.resolve(l.Basename)
	entries, err := os.ReadDir(filepath.Dir(base))
	if err != nil {
		return nil, err
	}
	var later []string
	for _, e := range entries {
		path := filepath.Join(filepath.Dir(base), e.Name())
		digits, is := strings.CutPrefix(path, base+".")
		if n, err := strconv.ParseUint(digits, 10, 64); is && err == nil && n > last {
			later = append(later, path)
		}
	}
	slices.SortFunc(later, func(a, b string) int {
		return cmp.Or(cmp.Compare(len(a), len(b)), strings.Compare(a, b))
	})
	return append(out, later...), nil
}

func (l Logs) resolve(path string) string {
	if !filepath.IsAbs(path) {
		path = filepath.Join(l.Datadir, path)
	}
	return filepath.Clean(path)
}

func sequenceNumber(path string) (uint64, error) {
	n, err := strconv.ParseUint(strings.TrimPrefix(filepath.Ext(path), "."), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("log file name %s has no sequence number", path)
	}
	return n, nil
}

// Channels are the relay logs of every channel that there is: a channel with a
// name has it in its files' names.
func Channels(l Logs) ([]Logs, error) {
	base := l.resolve(l.Basename)
	named, err := filepath.Glob(quote.Glob(base) + "-*.index")
	if err != nil {
		return nil, err
	}
	out := []Logs{}
	if _, err := os.Stat(l.resolve(l.Index)); err == nil {
		out = append(out, l)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, index := range named {
		if index != l.resolve(l.Index) {
			out = append(out, Logs{Datadir: l.Datadir, Index: index, Basename: strings.TrimSuffix(index, ".index"), Relay: true})
		}
	}
	return out, nil
}
