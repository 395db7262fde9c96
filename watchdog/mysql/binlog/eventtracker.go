package binlog

import (
	"maps"
	"slices"
	"strings"

	"resilver/watchdog/state"
)

// EventTracker derives from logged statements which scheduled events are enabled on the primary. The server that applies
// them cannot tell, because an applier gives ENABLE and DISABLE the same status.
type EventTracker struct {
	foldSchemas bool
	enabled     map[state.Event]bool // has every event that exists
}

// NewEventTracker starts with the existing events and the enabled ones. foldSchemas says that the case of schema names does
// not matter (lower_case_table_names).
func NewEventTracker(existing, enabled []state.Event, foldSchemas bool) *EventTracker {
	e := &EventTracker{foldSchemas: foldSchemas, enabled: map[state.Event]bool{}}
	for _, event := range existing {
		e.enabled[e.key(event)] = false
	}
	for _, event := range enabled {
		if _, exists := e.enabled[e.key(event)]; exists {
			e.enabled[e.key(event)] = true
		}
	}
	return e
}

// Enabled returns those of the events that are enabled.
func (e *EventTracker) Enabled(events []state.Event) []state.Event {
	return slices.DeleteFunc(slices.Clone(events), func(event state.Event) bool { return !e.enabled[e.key(event)] })
}

func (e *EventTracker) key(event state.Event) state.Event {
	if e.foldSchemas {
		event.Schema = strings.ToLower(event.Schema)
	}
	event.Name = strings.ToLower(event.Name)
	return event
}

// observe notes the effect of a statement that has succeeded. schema is its default schema.
func (e *EventTracker) observe(text, schema string) {
	t := newTokens(text)
	if t.accept("SET", "STATEMENT") {
		for t.rest != "" && !t.accept("FOR") {
			t.next()
		}
	}

	switch {
	case t.accept("CREATE"):
		t.accept("OR", "REPLACE")
		if !acceptEventKeyword(t) {
			return
		}
		keepsExisting := t.accept("IF", "NOT", "EXISTS")
		event := e.readName(t, schema)
		if _, exists := e.enabled[event]; !exists || !keepsExisting {
			e.readClauses(t, schema, event, true)
		}

	case t.accept("ALTER"):
		if acceptEventKeyword(t) {
			event := e.readName(t, schema)
			e.readClauses(t, schema, event, e.enabled[event])
		}

	case t.accept("DROP", "EVENT"):
		t.accept("IF", "EXISTS")
		delete(e.enabled, e.readName(t, schema))

	case t.accept("DROP", "DATABASE"), t.accept("DROP", "SCHEMA"):
		t.accept("IF", "EXISTS")
		dropped := e.key(state.Event{Schema: t.name()}).Schema
		maps.DeleteFunc(e.enabled, func(event state.Event, _ bool) bool { return event.Schema == dropped })
	}
}

// acceptEventKeyword consumes a definer, if there is one, and reports whether the keyword EVENT follows.
func acceptEventKeyword(t *tokens) bool {
	if t.accept("DEFINER", "=") {
		t.next()
		t.accept("(", ")")
		for more := t.accept("@"); more; more = t.accept(".") {
			t.next()
		}
	}
	return t.accept("EVENT")
}

func (e *EventTracker) readName(t *tokens, schema string) state.Event {
	name := t.name()
	if t.accept(".") {
		schema, name = name, t.name()
	}
	return e.key(state.Event{Schema: schema, Name: name})
}

// readClauses reads CREATE EVENT or ALTER EVENT up to the body. enabled is the status if the statement names none.
func (e *EventTracker) readClauses(t *tokens, schema string, event state.Event, enabled bool) {
	for t.rest != "" && !t.accept("DO") {
		switch {
		case t.accept("RENAME", "TO"):
			delete(e.enabled, event)
			event = e.readName(t, schema)
		case t.accept("ENABLE"):
			enabled = true
		case t.accept("DISABLE"):
			enabled = false
		default:
			t.next()
		}
	}
	e.enabled[event] = enabled
}
