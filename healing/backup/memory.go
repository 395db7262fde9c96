package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"sync"
	"time"

	"resilver/config"
	"resilver/healing/backup/store"
)

// memoryLifetime is how long an entry of the memory stays after its last use. It outlasts the longest time between two
// routine listings.
const memoryLifetime = 12 * time.Hour

// memory is what a repository has learnt about its store, so that a repeated listing costs only what has changed. The zero
// value is empty.
type memory struct {
	mu      sync.Mutex
	entries map[any]memoryEntry
}

type memoryEntry struct {
	value any
	used  time.Time
}

// recall returns what was noted under key. Each type of key has one type of value.
func recall[T any](m *memory, key any) (value T, found bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	entry := m.entries[key]
	if value, found = entry.value.(T); found {
		m.entries[key] = memoryEntry{entry.value, time.Now()}
	}
	return value, found
}

func (m *memory) note(key, value any) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.entries == nil {
		m.entries = map[any]memoryEntry{}
	}
	m.entries[key] = memoryEntry{value, time.Now()}
}

func (m *memory) forgetUnused() {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.entries, func(_ any, entry memoryEntry) bool { return time.Since(entry.used) > memoryLifetime })
}

// readOnce calls read unless it has done so for the same version of a listed object. It repeats only a failure that can
// pass without a change of the object.
func readOnce[T any](m *memory, object store.Object, read func() (T, error)) (T, error) {
	known, found := recall[outcome[T]](m, object)
	if !found {
		known.value, known.err = read()
		if known.err == nil || errors.Is(known.err, errUnparsable) || object.IsCold && errors.Is(known.err, fs.ErrPermission) {
			m.note(object, known)
		}
	}
	return known.value, known.err
}

// Session keeps a repository open for routine work, and so keeps its memory of the store. The zero Session is ready for use.
type Session struct {
	mu       sync.Mutex
	repo     *Repository
	place    string // the store that repo's memory is about
	settings string // from which repo was opened; empty after Reconnect
}

// Open is like the function [Open], but returns the same repository while cfg does not change.
func (s *Session) Open(cfg config.Backup) (*Repository, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	place, settings := fmt.Sprint(cfg.Store, " ", cfg.S3.Endpoint), fmt.Sprint(cfg.Store, cfg.S3, cfg.Age)
	if settings != s.settings {
		repo, err := Open(cfg)
		if err != nil {
			return nil, err
		}
		if place == s.place {
			repo.memory = s.repo.memory
		}
		s.repo, s.place, s.settings = repo, place, settings
	}
	return s.repo, nil
}

// Reopen is like Open, but reads the credentials again.
func (s *Session) Reopen(cfg config.Backup) (*Repository, error) {
	s.Reconnect()
	return s.Open(cfg)
}

// Reconnect makes the next Open read the credentials again. Call it after a failure.
func (s *Session) Reconnect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settings = ""
}
