package chaos

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"

	"resilver/watchdog/sys/statedir"
)

// Outcome is what became of the rebuild that something was killed under.
type Outcome string

// The outcomes. After OldData the node served its old data, broken as before,
// and another rebuild healed it.
const (
	Healed  Outcome = "healed"
	OldData Outcome = "old-data"
)

// Result is what came of a cell: a line of the results' file.
type Result struct {
	Cell
	Version  string        `json:"version"`  // of engine and server
	Revision string        `json:"revision"` // of this project
	Seed     uint64        `json:"seed"`
	Pause    time.Duration `json:"pause_ns"` // until what was killed was brought back
	Time     time.Time     `json:"time"`     // after the kill
	Outcome  Outcome       `json:"outcome"`
	Error    string        `json:"error"` // why the rebuild ended, where it did not heal
	// Served is how many seconds after the kill the replica was back in service,
	// on old or new data, 0 where it was in service all the while; Healed when
	// it replicated on its new data, with all tidied up.
	Served float64  `json:"served_seconds"`
	Healed float64  `json:"healed_seconds"`
	Left   []string `json:"left"` // files and processes that should not be there
	Passed bool     `json:"passed"`
	Reason string   `json:"reason"` // why not
}

// Append adds a result to the file, which is made where it is missing. What a
// run that was killed left of a line goes first.
func Append(file string, r *Result) (err error) {
	line, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("write a result: %w", err)
	}
	f, err := os.OpenFile(file, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	// Both engines write to it.
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != nil {
		return fmt.Errorf("write a result: %w", err)
	}
	text, err := io.ReadAll(f)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(append(line, '\n'), int64(bytes.LastIndexByte(text, '\n')+1))
	return err
}

// Load reads the results in the order in which they were written. No file: no
// results. A last line without its end is that of a run that was killed, and
// not a result.
func Load(file string) ([]Result, error) {
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var out []Result
	for line := range bytes.Lines(text[:bytes.LastIndexByte(text, '\n')+1]) {
		var r Result
		if err := json.Unmarshal(line, &r); err != nil {
			return nil, fmt.Errorf("read the results: %s:%d: %w", file, len(out)+1, err)
		}
		out = append(out, r)
	}
	return out, nil
}

// FreshFirst puts cells that have no result of a revision before the others,
// and returns how many these are.
func FreshFirst(cells []Cell, results []Result, revision string) ([]Cell, int) {
	done := map[Cell]bool{}
	for _, r := range results {
		done[r.Cell] = done[r.Cell] || r.Revision == revision
	}
	var fresh, again []Cell
	for _, c := range cells {
		if done[c] {
			again = append(again, c)
		} else {
			fresh = append(fresh, c)
		}
	}
	return append(fresh, again...), len(fresh)
}

// Model is what the last run of healing/rebuild/crash says of itself: there the healer
// is real, and the servers are modelled.
type Model struct {
	Time     time.Time `json:"time"`
	Revision string    `json:"revision"`
	Seed     uint64    `json:"seed"`
	Cells    int       `json:"cells"`  // that ran, each disturbed at a failpoint
	All      int       `json:"all"`    // that there are
	Calls    int       `json:"calls"`  // disturbed right before or after a call, beside the cells
	Points   int       `json:"points"` // failpoints
	Orders   []string  `json:"orders"`
	Layouts  []string  `json:"layouts"`
	Blows    []string  `json:"blows"`
	Seconds  float64   `json:"seconds"`
	Failed   int       `json:"failed"`
}

// LoadModel reads it; no file: nil.
func LoadModel(file string) (*Model, error) {
	var m Model
	if there, err := statedir.Load(file, &m); err != nil || !there {
		return nil, err
	}
	return &m, nil
}
