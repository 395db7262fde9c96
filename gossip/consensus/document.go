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

// keyValues are JSON, by key.
type keyValues map[string]json.RawMessage

// document is what the group has agreed on. It judges nothing and understands no value, so the
// copies of all releases are alike, and keep what they do not know. A release that gives a value
// a form which the one before cannot read gives it a new key.
type document struct {
	Index uint64    `json:"index"` // in the log, of the last write that was taken; 0 before the change-over
	Keys  keyValues `json:"keys"`
}

// casWrite sets keys, if the document is unchanged since Was; null takes a key away.
type casWrite struct {
	PrevIndex uint64    `json:"was"`
	Set       keyValues `json:"set"`
}

// logEntry is a write as the log has it.
type logEntry struct {
	Write *casWrite `json:"write"`
}

// errLogGap is said of a copy that the others are ahead of at the same place in the log.
var errLogGap = errors.New("the local Raft log is missing part of the cluster state, which can happen after running an older release: " +
	"stop the affected sidecar, remove raft/ from its state_dir, and start it again")

// applyWrite applies the write at that index of the log, and says whether it counts.
func (d *document) applyWrite(index uint64, w *casWrite) (bool, error) {
	if w.PrevIndex > d.Index {
		return false, errLogGap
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

// evaluate judges a command, and returns the write that carries it out. Of the keys that this
// release knows it has those alone that the command changes.
func (d *document) evaluate(c command) (*casWrite, commandResult, error) {
	s, err := decodeState(d.Keys)
	if err != nil {
		return nil, commandResult{}, err
	}
	before, err := s.encode()
	if err != nil {
		return nil, commandResult{}, err
	}
	for _, r := range c.knownRecords.Removed { // which may be of a log that was longer
		s.Serial = max(s.Serial, r.Index)
	}
	s.Serial = max(s.Serial, s.LastToken, d.Index) + 1
	a := s.apply(s.Serial, c)
	set, err := s.encode()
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
	historyKeyPrefix = "rebuild/"
	resultKeyPrefix  = "answer/"
	listKeyFormat    = "%s%020d"
)

// encode is the ledger as the document has it.
func (s *clusterState) encode() (keyValues, error) {
	lists, rest, out := map[string]any{}, *s, keyValues{}
	for _, r := range s.History {
		lists[fmt.Sprintf(listKeyFormat, historyKeyPrefix, r.Token)] = r
	}
	for _, a := range s.RecentResults {
		lists[fmt.Sprintf(listKeyFormat, resultKeyPrefix, a.Serial)] = a
	}
	rest.History, rest.RecentResults = nil, nil
	if err := errors.Join(convertViaJSON(rest, &out), convertViaJSON(lists, &out)); err != nil {
		return nil, fmt.Errorf("encode the cluster state: %w", err)
	}
	maps.DeleteFunc(out, isNull)
	return out, nil
}

// decodeState reads the keys that this release knows.
func decodeState(keys keyValues) (*clusterState, error) {
	s, rest := newClusterState(), keyValues{}
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		switch {
		case isHistoryKey(key, nil):
			s.History = slices.Insert(s.History, 0, model.Record{})
			errs = append(errs, json.Unmarshal(keys[key], &s.History[0]))
		case strings.HasPrefix(key, resultKeyPrefix):
			s.RecentResults = append(s.RecentResults, cachedResult{})
			errs = append(errs, json.Unmarshal(keys[key], &s.RecentResults[len(s.RecentResults)-1]))
		default:
			rest[key] = keys[key]
		}
	}
	if err := errors.Join(append(errs, convertViaJSON(rest, s))...); err != nil {
		return nil, fmt.Errorf("the sidecar cannot read the cluster state and must be upgraded: %w", err)
	}
	return s, nil
}

// decodeAfterWrite is the ledger of the document's keys, after a write that was taken. Most writes leave
// the history alone, which is most of what there is to read.
func (s *clusterState) decodeAfterWrite(w *casWrite, keys keyValues) (*clusterState, error) {
	for key := range w.Set {
		if isHistoryKey(key, nil) {
			return decodeState(keys)
		}
	}
	keys = maps.Clone(keys)
	maps.DeleteFunc(keys, isHistoryKey)
	next, err := decodeState(keys)
	if err == nil {
		next.History = s.History
	}
	return next, err
}

func isHistoryKey(key string, _ json.RawMessage) bool {
	return strings.HasPrefix(key, historyKeyPrefix)
}

// convertViaJSON reads one value as another, by way of JSON.
func convertViaJSON(from, to any) error {
	b, err := json.Marshal(from)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, to)
}
