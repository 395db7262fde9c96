package watchdog

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"resilver/watchdog/state"
)

// answers gives each Answer below v.
func answers(v reflect.Value, a Answer) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			answers(v.Elem(), a)
		}
	case reflect.Slice:
		for i := range v.Len() {
			answers(v.Index(i), a)
		}
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[Answer]() {
			v.Set(reflect.ValueOf(a))
			return
		}
		for i := range v.NumField() {
			if v.Field(i).CanSet() {
				answers(v.Field(i), a)
			}
		}
	}
}

// TestPlainQuotesNobody: what everybody may read of a node, and what ends its fault, have
// nothing that a server, a tool or an operator has said, whatever the fault is.
func TestPlainQuotesNobody(t *testing.T) {
	const message = "Duplicate entry 'bob -> `rm -rf /`' for key"
	quotes := func(o state.Sentences) bool {
		return strings.Contains(o.Plain+o.Cure, "bob") || strings.Contains(o.Cure, "rm -rf")
	}
	told := 0
	look := func(what string, in Input, obs state.Observation) {
		t.Helper()
		seen := once(obs)
		in.State = seen.State
		for _, d := range []Decision{{}, Decide(in, now), {Rung: seen.State.Turn.Rung, Guards: []Guard{{ID: "paused", Verdict: Fail, Reason: message}}}} {
			o := said(looping(in, d))
			if strings.Contains(o.Detail, "bob") {
				told++
			}
			if quotes(o) {
				t.Errorf("%s: %+v", what, o)
			}
			for _, g := range Failing(d.Guards) {
				if o := in.State.Say(unless([]Guard{g}, state.Condition{ID: state.NotRebuilt}, state.Condition{})); quotes(o) {
					t.Errorf("%s: guard %s: %+v", what, g.ID, o)
				}
			}
		}
	}
	for _, e := range state.ErrorTexts() {
		for _, flavor := range []string{"mysql", "mariadb"} {
			in, obs := broken(), replicaObservation()
			obs.Flavor = flavor
			failed := state.ThreadStatus{Running: state.ThreadStopped, Errno: e.Errno, Message: e.Text + message, State: message}
			if obs.Sources[0].Applier = failed; e.Thread == "receiver" {
				obs.Sources[0].Receiver = failed
			}
			look(string(e.Reason), in, obs)
		}
	}
	for _, trouble := range []state.Trouble{state.TroubleDown, state.TroubleHung, state.TroubleDenied, state.TroubleFull, state.TroubleOther} {
		look(string(trouble), broken(), state.Observation{Err: message, Trouble: trouble})
	}
	for _, a := range []Answer{{Asked: true, Text: message}, {Asked: true, Err: message}} {
		in := broken()
		answers(reflect.ValueOf(in.Facts).Elem(), a)
		in.Facts.PrimaryErr, in.Lease.Breaker, in.Lease.Pauses = message, Breaker{Open: true, Reason: message}, []Pause{{By: message, Reason: message}}
		look("facts", in, seen(onApplier(1032, message)))
	}
	l := &Loop{o: LoopOptions{Policy: fixed(broken().Policy)}, state: broken().State, decision: Decide(broken(), now), gaveUp: message, notBefore: now.Add(time.Minute)}
	if o := said(l); quotes(o) || !strings.Contains(o.Detail, "bob") {
		t.Errorf("given up: %+v", o)
	}
	if told < 100 {
		t.Errorf("it was quoted %d times: nothing was tried", told)
	}
}
