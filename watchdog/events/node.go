package events

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"resilver/watchdog"
	"resilver/watchdog/state"
)

// Words that a node's state may be, beside those of its health.
const (
	healthy = string(state.HealthHealthy)
	silent  = "silent"
)

// node tells what has become of a node.
func (t *Track) node(name string, s Seen, now time.Time) (e watchdog.Event, tell bool) {
	n := s.View.Nodes[name]
	f, hold := fact{is: silent}, holdsSilent
	switch {
	case n.Fresh(s.Fresh):
		if passing(&n) {
			return e, false
		}
		if f, hold = factOf(&n), holds; f.is == healthy && state.ID(f.reason).Is(state.Differs) {
			hold = holdsRows
		}
	case name == s.View.Self:
		return e, false // this sidecar lives: it is busy, or has just begun
	}
	c, tell := t.look(now, f, hold)
	if !tell {
		return e, false
	}
	return watchdog.Event{Time: state.StampOf(c.at), Node: name, Kind: watchdog.EventHealth, Text: c.text(), Cure: c.now.cure, ID: c.healedBy(name, s.Lease.History)}, true
}

// healedBy is the rebuild after which a node is healthy again; empty for none.
func (c *change) healedBy(node string, history []watchdog.Record) string {
	if c.now.is != healthy || c.now.reason != "" || c.was.Is == "" || c.was.Is == silent {
		return ""
	}
	i := slices.IndexFunc(history, func(r watchdog.Record) bool {
		return r.Node == node && r.Outcome == watchdog.Healed && r.Ended.After(c.was.Since.Time)
	})
	if i < 0 {
		return ""
	}
	return history[i].ID
}

// passing says that a node is on the way from one state to another, which the history
// tells, or which ends by itself.
func passing(n *state.NodeView) bool {
	return slices.Contains([]state.Health{state.HealthRebuilding, state.HealthCatchingUp, ""}, n.Health) ||
		slices.Contains([]state.ID{state.Recovering, state.NotObserved}, n.Reason) ||
		n.Health == state.HealthUnknown && n.Reason == ""
}

func factOf(n *state.NodeView) fact {
	f := fact{is: string(n.Health), reason: string(n.Reason), detail: n.Detail, cure: n.Cure}
	if n.Health == state.HealthLagging && n.LagSeconds != nil && n.Detail == "" { // of an older release
		f.detail = took(time.Duration(*n.LagSeconds*float64(time.Second))) + " behind the primary"
	}
	return f
}

func (c *change) text() string {
	since := took(c.at.Sub(c.was.Since.Time))
	switch words := c.words(); {
	case c.now.is == unsteady:
		return "keeps changing: " + c.often()
	case c.now.is == silent:
		return "its sidecar is not heard: it was stopped, or the node is down or cut off"
	case c.another:
		return words
	case c.was.Is == "":
		return "first seen: " + words
	case c.was.Is == silent:
		return "heard again after " + since + ": " + words
	case c.was.Is == unsteady:
		return words + ", and steady for " + took(calm)
	case words == healthy && c.was.Is == healthy && state.ID(c.was.Reason).Is(state.Differs):
		return "its rows are the primary's again, after " + since
	case words == healthy:
		return "healthy again, after " + since
	case c.was.Is == c.now.is && c.was.Reason == c.now.reason:
		return "still " + words
	default:
		return words
	}
}

// often says how restless something is, and when more is told of it.
func (c *change) often() string {
	return fmt.Sprintf("%d times in %s, now %s; it is told again once it has held for %s", c.changes, took(c.in), c.now.detail, took(calm))
}

// words are the state and why.
func (c *change) words() string {
	f, detail := c.now, c.now.detail
	if fault := c.was.fault; fault != "" && c.was.Is != f.is && outlook.MatchString(detail) && !outlook.MatchString(fault) {
		detail = fault + "; " + detail
	}
	detail = short(detail)
	switch {
	case detail == "" && f.reason == "":
		return f.is
	case f.is == healthy && (f.reason == "" || state.ID(f.reason).Is(state.Differs) && detail != ""): // which says the same in plain words
		return "healthy, but " + detail
	case f.is == healthy:
		return strings.TrimSuffix("healthy, but "+f.reason+": "+detail, ": ")
	case f.reason == string(state.Behind):
		return f.is + ", " + detail
	}
	return strings.TrimSuffix(f.is+": "+f.reason+": "+detail, ": ")
}

// outlook begins what becomes of a node, where it does not say what went wrong.
var outlook = regexp.MustCompile(`^(it is|not) (rebuilt|tried|cured)`)

// aside is what servers say around what went wrong: where in which log, and all that it
// might come from.
var aside = regexp.MustCompile(`\. The possible reasons are: [^;]*|Worker \d+ failed executing transaction '[^']*' at [^;]*; |, Error_code: \d+|; handler error \w+|; the event's \w+ log [^;]*`)

// maxText bounds a detail, in bytes: what went wrong stands at its begin, what becomes of
// it at its end.
const maxText = 280

func short(text string) string {
	text = aside.ReplaceAllString(text, "")
	if len(text) <= maxText {
		return text
	}
	head, tail := text[:maxText/2], text[len(text)-maxText/2:]
	if i := strings.LastIndexByte(head, ' '); i > 0 { // between words, where there are some
		head = head[:i]
	}
	tail = tail[strings.IndexByte(tail, ' ')+1:]
	return strings.ToValidUTF8(head, "") + " … " + strings.ToValidUTF8(tail, "")
}

// took is a duration for people, such as 1.2s, 48s, 3m12s, 2h05m.
func took(d time.Duration) string {
	if d = max(0, d); d < 10*time.Second && d%time.Second != 0 {
		return fmt.Sprintf("%.1fs", d.Seconds())
	}
	switch d = d.Round(time.Second); {
	case d < time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d%time.Hour == 0:
		return fmt.Sprintf("%dh", d/time.Hour)
	case d >= time.Hour:
		return fmt.Sprintf("%dh%02dm", d/time.Hour, d%time.Hour/time.Minute)
	case d%time.Minute == 0:
		return fmt.Sprintf("%dm", d/time.Minute)
	}
	return fmt.Sprintf("%dm%02ds", d/time.Minute, d%time.Minute/time.Second)
}
