package state

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"resilver/config/quote"
	"resilver/config/size"
)

// This file puts conditions into words, by the table. Whoever speaks of a node prints these.

// Message say what is so, and quote nobody: whoever asks may read them.
func (c Condition) Message() string {
	words := c.fill(c.ID.row().words, c.argument, described)
	if c.Errno != 0 && c.Thread != "" {
		words += fmt.Sprintf(": %s error %d", cmp.Or(threadNames[c.Thread], string(c.Thread)), c.Errno)
	}
	return words
}

// Detail is Words with what is quoted, for operators.
func (c Condition) Detail() string {
	if c.Quoted == "" {
		return c.Message()
	}
	return c.Message() + ": " + OneLine(c.Quoted)
}

// Hint is what an operator does about it, with commands between backquotes; empty for nothing.
// Use CureOn if the node is known.
func (c Condition) Hint() string { return c.HintOn("") }

// HintOn is Cure for the node that has the condition. It names that node as the host of each command.
func (c Condition) HintOn(node string) string {
	argument := func(name string) string {
		if name == "self" {
			return cmp.Or(node, "the affected node")
		}
		return c.inCommand(name)
	}
	return c.fill(c.ID.row().way, argument, nil)
}

// threadNames are the names that both engines use in SHOW REPLICA STATUS.
var threadNames = map[place]string{receiver: "I/O thread", applier: "SQL thread"}

// The places in the table's words.
var (
	dialects  = regexp.MustCompile(`<([^|>]*)\|([^>]*)>`)
	optional  = regexp.MustCompile(`\[([^\]]*)\]`)
	arguments = regexp.MustCompile(`\{(\w+)\}`)
)

var described = map[string]string{"node": "another node", "source": "another server", "lag": "too far"}

// fill puts arguments into their places. {node} is one, [a part] is left out where an argument in
// it is absent, and of <this|that> MySQL has the first, MariaDB the second. An argument that is
// absent elsewhere, as from an earlier release, is described, or else named in capitals.
func (c Condition) fill(text string, argument func(name string) string, absent map[string]string) string {
	dialect := "$1"
	if c.MariaDB {
		dialect = "$2"
	}
	text = optional.ReplaceAllStringFunc(dialects.ReplaceAllString(text, dialect), func(part string) string {
		if slices.ContainsFunc(arguments.FindAllStringSubmatch(part, -1), func(m []string) bool { return argument(m[1]) == "" }) {
			return ""
		}
		return part[1 : len(part)-1]
	})
	return arguments.ReplaceAllStringFunc(text, func(place string) string {
		name := place[1 : len(place)-1]
		return cmp.Or(argument(name), absent[name], strings.ToUpper(name))
	})
}

// argument is the one of that name in words, empty where it is absent.
func (c Condition) argument(name string) string {
	switch {
	case name == "n" && c.N != 0:
		return strconv.Itoa(c.N)
	case name == "errno" && c.Errno != 0:
		return strconv.Itoa(c.Errno)
	case name == "free" && c.Size != 0:
		return size.Text(c.Free)
	case name == "size" && c.Size != 0:
		return size.Text(c.Size)
	}
	return map[string]string{
		"node": c.Node, "source": c.Source, "object": c.Object, "step": string(c.Step), "path": c.Path, "by": c.By, "at": c.At.String(),
		"lag": c.Lag.String(), "limit": c.Limit.String(), "span": c.Span.String(), "gtid": c.GTID, "channel": c.Channel, "way": c.CustomHint,
	}[name]
}

// inCommand is an argument as a shell or a server takes it. A backquote would end the command.
func (c Condition) inCommand(name string) string {
	switch text := c.argument(name); {
	case text == "", name == "way":
		return text
	case name != "channel":
		return quote.Shell(text)
	case strings.ContainsRune(text, '`'):
		return "'NAME'"
	default:
		return quote.Literal(text)
	}
}

// MessageFor is Words of one of its conditions, with the reason under which the manual has that.
func (s State) MessageFor(c Condition) string {
	switch reason := c.ID.reason(); {
	case c.ID == NotReplicating:
		return c.Message() + ": " + s.Cause().Message()
	case reason != unsaid && c.ID != SidecarUnreachable:
		return fmt.Sprintf("%s (%s)", c.Message(), reason)
	}
	return c.Message()
}

// Displayed are the conditions of which a node's one line tells: the chief one, and those that this
// does not account for.
func (s State) Displayed() []Condition {
	chief := cmp.Or(s.Get(SidecarUnreachable), s.Find(explains), s.MainCondition())
	if chief.ID == "" {
		return nil
	}
	spoken := []Condition{chief}
	for _, c := range s.Conditions {
		if c != chief && (c.Is(DataFault) || c.ID == WritableReplica || c.ID == SemiSyncWait || chief.Is(HostFault) && (c.Is(HostFault) || c == s.Find(ThreadFault))) {
			spoken = append(spoken, c)
		}
	}
	return spoken
}

// Explained says that a condition such as Fenced is reported in place of the reason.
func (s State) Explained() bool { return s.Is(explains) }

// Description are what is said of a node that is not well, in one line and its cure.
type Description struct {
	// Detail is what went wrong, and what becomes of it. It may quote a server, and so a row.
	Detail string `json:"detail,omitempty" tell:"always,plain"`
	// Plain is as much of that as quotes nobody.
	Plain string `json:"plain,omitempty" tell:"-"`
	// Hint is what ends it: words and names of our own, commands between backquotes.
	Hint string `json:"cure,omitempty" tell:"always,all"`
}

// Describe words a state, and its outlook.
func (s State) Describe(outlook ...Condition) Description { return s.DescribeNode("", outlook...) }

// DescribeNode is Say with the node's name in the fix.
func (s State) DescribeNode(node string, outlook ...Condition) Description {
	spoken := s.Displayed()
	var detail, plain []string
	for _, c := range slices.Concat(spoken, outlook) {
		detail, plain = append(detail, c.Detail()), append(plain, c.Message())
	}
	said := Description{Detail: strings.Join(detail, "; "), Plain: strings.Join(plain, "; ")}
	if len(spoken) > 0 && (spoken[0].needsHand() || !(State{Conditions: outlook}).Is(Temporary)) {
		said.Hint = spoken[0].HintOn(node)
	}
	for _, c := range outlook {
		said.Hint = cmp.Or(c.HintOn(node), said.Hint)
	}
	return said
}

// needsHand says that its way is worth telling though the sidecar is at work on it: replication is
// only tried again until somebody has mended the cause, or a copy can be spared.
func (c Condition) needsHand() bool {
	cures := c.ID.Remedies()
	return c.Is(DataFault) || len(cures) > 0 && cures[len(cures)-1].Lightweight() && !c.Is(restarts)
}

// HostFaultHint is what ends a condition that the server's machine tells, where a rebuild does not;
// empty where there is none.
func (s State) HostFaultHint(node string) string {
	if c := s.Find(HostFault); c.ID != ServerCrashed {
		return c.HintOn(node)
	}
	return ""
}

// HasHostFault says that HostFaultHint has a fix.
func (s State) HasHostFault() bool { return s.HostFaultHint("") != "" }

// Hint is what ends the trouble of a server that cannot be looked at, where it is not
// known to be dead: else a rebuild can make it anew.
func (t ProbeFailure) Hint(node string) string {
	if t == FailureDown || t == FailureNone {
		return Condition{ID: MaybeAlive}.HintOn(node)
	}
	return Condition{ID: t.condition()}.HintOn(node)
}

// maxQuoted bounds what is quoted, in bytes: messages quote statements.
const maxQuoted = 400

// OneLine makes one short line of a message.
func OneLine(text string) string {
	if text = strings.Join(strings.Fields(text), " "); len(text) > maxQuoted {
		text = strings.ToValidUTF8(text[:maxQuoted-len("…")], "") + "…"
	}
	return text
}

// aside is what servers say around what went wrong: where in which log, and all that it
// might come from.
var aside = regexp.MustCompile(`\. The possible reasons are: [^;]*|Worker \d+ failed executing transaction '[^']*' at [^;]*; |, Error_code: \d+|; handler error \w+|; the event's \w+ log [^;]*`)

// Abbreviate is a message in about so many bytes: without what is aside, and then without its middle.
func Abbreviate(text string, most int) string {
	if text = aside.ReplaceAllString(text, ""); len(text) <= most {
		return text
	}
	head, tail := text[:most/2], text[len(text)-most/2:]
	if i := strings.LastIndexByte(head, ' '); i > 0 { // between words, where there are some
		head = head[:i]
	}
	tail = tail[strings.IndexByte(tail, ' ')+1:]
	return strings.TrimSpace(strings.ToValidUTF8(head, "") + " … " + strings.ToValidUTF8(tail, ""))
}

// Seconds are a span of time that goes into words: whole ones, and none where it is absent.
type Seconds int64

// SecondsOf rounds a span, and never to none.
func SecondsOf(d time.Duration) Seconds {
	if d <= 0 {
		return 0
	}
	return Seconds(max(1, d.Round(time.Second)/time.Second))
}

func (s Seconds) String() string {
	if s == 0 {
		return ""
	}
	return FormatDuration(time.Duration(s) * time.Second)
}

// FormatDuration is a duration for people, such as 1.2s, 48s, 3m12s, 2h05m.
func FormatDuration(d time.Duration) string {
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
