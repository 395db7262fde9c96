package consensus

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"resilver/watchdog/model"
)

// values are JSON, by key.
type values map[string]json.RawMessage

// document is what the group has agreed on. It judges nothing and understands no value, so the
// copies of all releases are alike, and keep what they do not know. A release that gives a value
// a form which the one before cannot read gives it a new key.
type document struct {
	Index uint64 `json:"index"` // in the log, of the last write that was taken; 0 before the change-over
	Keys  values `json:"keys"`
}

// casWrite sets keys, if the document is unchanged since Was; null takes a key away.
type casWrite struct {
	PrevIndex uint64 `json:"was"`
	Set       values `json:"set"`
}

// entry is a write as the log has it.
type entry struct {
	Write *casWrite `json:"write"`
}

// errGap is said of a copy that the others are ahead of at the same place in the log.
var errGap = errors.New("the local Raft log is missing part of the cluster state, which can happen after running an older release: " +
	"stop the affected sidecar, remove raft/ from its state_dir, and start it again")

// take applies the write at that index of the log, and says whether it counts.
func (d *document) take(index uint64, w *casWrite) (bool, error) {
	if w.PrevIndex > d.Index {
		return false, errGap
	}
	if w.PrevIndex < d.Index || d.Index == 0 {
		return false, nil
	}
	maps.Copy(d.Keys, w.Set)
	maps.DeleteFunc(d.Keys, isNull)
	d.Index = index
	return true, nil
}

func isNull(_ string, value json.RawMessage) bool { return string(value) == "null" }

// decide judges a command, and returns the write that carries it out. Of the keys that this
// release knows it has those alone that the command changes.
func (d *document) decide(c command) (*casWrite, commandResult, error) {
	s, err := ledgerOf(d.Keys)
	if err != nil {
		return nil, commandResult{}, err
	}
	before, err := s.values()
	if err != nil {
		return nil, commandResult{}, err
	}
	for _, r := range c.known.Removed { // which may be of a log that was longer
		s.Serial = max(s.Serial, r.Index)
	}
	s.Serial = max(s.Serial, s.LastToken, d.Index) + 1
	a := s.apply(s.Serial, c)
	set, err := s.values()
	if err != nil {
		return nil, commandResult{}, err
	}
	for key, was := range before {
		if now, kept := set[key]; !kept {
			set[key] = json.RawMessage("null")
		} else if bytes.Equal(now, was) {
			delete(set, key)
		}
	}
	return &casWrite{PrevIndex: d.Index, Set: set}, a, nil
}

// Each field of the ledger is a key. Of its two long lists each element is one, with a number
// that orders them, so that a write is as small as what it changes.
const (
	recordKeys = "rebuild/"
	answerKeys = "answer/"
	numbered   = "%s%020d"
)

// values is the ledger as the document has it.
func (s *clusterState) values() (values, error) {
	lists, rest, out := map[string]any{}, *s, values{}
	for _, r := range s.History {
		lists[fmt.Sprintf(numbered, recordKeys, r.Token)] = r
	}
	for _, a := range s.RecentResults {
		lists[fmt.Sprintf(numbered, answerKeys, a.Serial)] = a
	}
	rest.History, rest.RecentResults = nil, nil
	if err := errors.Join(recode(rest, &out), recode(lists, &out)); err != nil {
		return nil, fmt.Errorf("encode the cluster state: %w", err)
	}
	maps.DeleteFunc(out, isNull)
	return out, nil
}

// ledgerOf reads the keys that this release knows.
func ledgerOf(keys values) (*clusterState, error) {
	s, rest := newLedger(), values{}
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		switch {
		case ofRecord(key, nil):
			s.History = slices.Insert(s.History, 0, model.Record{})
			errs = append(errs, json.Unmarshal(keys[key], &s.History[0]))
		case strings.HasPrefix(key, answerKeys):
			s.RecentResults = append(s.RecentResults, cachedResult{})
			errs = append(errs, json.Unmarshal(keys[key], &s.RecentResults[len(s.RecentResults)-1]))
		default:
			rest[key] = keys[key]
		}
	}
	if err := errors.Join(append(errs, recode(rest, s))...); err != nil {
		return nil, fmt.Errorf("the sidecar cannot read the cluster state and must be upgraded: %w", err)
	}
	return s, nil
}

// after is the ledger of the document's keys, after a write that was taken. Most writes leave
// the history alone, which is most of what there is to read.
func (s *clusterState) after(w *casWrite, keys values) (*clusterState, error) {
	for key := range w.Set {
		if ofRecord(key, nil) {
			return ledgerOf(keys)
		}
	}
	keys = maps.Clone(keys)
	maps.DeleteFunc(keys, ofRecord)
	next, err := ledgerOf(keys)
	if err == nil {
		next.History = s.History
	}
	return next, err
}

func ofRecord(key string, _ json.RawMessage) bool { return strings.HasPrefix(key, recordKeys) }

// recode reads one value as another, by way of JSON.
func recode(from, to any) error {
	b, err := json.Marshal(from)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, to)
}
