package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/config/quote"
	"resilver/healing/retry"
	"resilver/watchdog"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

// watchPace is how often `status --watch` asks.
const watchPace = time.Second

func (a *app) statusCommand() *cobra.Command {
	var watch bool
	c := &cobra.Command{
		Use: "status", GroupID: "look", Args: cobra.NoArgs,
		Short: "show the cluster: nodes, lease, pause, breaker",
		RunE: func(c *cobra.Command, _ []string) error {
			if watch {
				return a.watchStatus(c.Context())
			}
			return show(a, c, "status", func(s admin.Status) { statusText(a.Stdout, s) })
		},
	}
	c.Flags().BoolVarP(&watch, "watch", "w", false, "show it again every second, until Ctrl-C")
	return c
}

// watchStatus shows the status again and again: on a terminal in place, else
// one below the other, and as JSON one a line. A daemon that goes away is
// waited for; one that was never there is an error.
func (a *app) watchStatus(ctx context.Context) error {
	daemon, err := admin.Dial(a.socket)
	if err != nil {
		return err
	}
	screen := &screen{w: a.Stdout, terminal: terminalWidth(a.Stdout) > 0}
	for {
		if err := a.watchOnce(ctx, daemon, screen); err != nil || retry.Wait(ctx, watchPace) != nil {
			return err
		}
	}
}

func (a *app) watchOnce(ctx context.Context, daemon *admin.Client, screen *screen) error {
	ctx, cancel := context.WithTimeout(ctx, quickAnswer)
	defer cancel()
	raw, err := daemon.Get(ctx, "status")
	switch {
	case err != nil && errors.Is(ctx.Err(), context.Canceled):
		return nil
	case err != nil && failureOf(err).Code == codeUnreachable && !a.json():
		screen.show(quote.Line(err.Error()) + "\n")
		return nil
	case err != nil:
		return err
	case a.json():
		_, err := io.WriteString(asJSON(a.Stdout), strings.TrimSpace(string(raw))+"\n")
		return err
	}
	s, err := read[admin.Status](raw)
	if err != nil {
		return err
	}
	var b strings.Builder
	statusText(&b, s)
	screen.show(b.String())
	return nil
}

// screen shows pages of text, on a terminal one in the place of the other.
type screen struct {
	w        io.Writer
	terminal bool
	shown    bool
}

func (s *screen) show(page string) {
	page = quote.Lines(page)
	switch {
	case s.terminal:
		// Home, each line cleared to its end, then the rest of the screen.
		page = "\x1b[H" + strings.ReplaceAll(page, "\n", "\x1b[K\n") + "\x1b[J"
		if !s.shown {
			page = "\x1b[2J" + page
		}
	case s.shown:
		page = "\n" + page
	}
	s.shown = true
	_, _ = io.WriteString(beneath(s.w), page)
}

func statusText(w io.Writer, s admin.Status) {
	say(w, "cluster %s, seen by %s at %s, leader %s\n\n", s.Cluster, s.Node, stampText(s.Time), orDash(s.Leader))
	if to := s.Writes; to != nil && to.Reason != "" {
		what := "NO NODE TAKES WRITES"
		switch {
		case to.Blocked:
			what = "WRITES ARE BLOCKED"
		case to.Node != "":
			what = "writes go to " + to.Node
		case to.Isolated:
			what = "THIS NODE TAKES NO WRITES"
		case to.Starting:
			what = "starting"
		}
		say(w, "%s: %s\n\n", what, withCure(to.Reason, to.Cure))
	}
	rows := [][]string{{"NODE", "ROLE", "HEALTH", "LAG", "DONOR", "VERSION", "ADDRESS", "WHAT"}}
	for _, n := range s.Nodes {
		donor := "-"
		if n.DonorState == admin.DonorBackuping {
			donor = string(n.DonorState)
		}
		rows = append(rows, []string{n.Name, string(n.Role), string(n.Health), secondsOrDash(n.LagSeconds), donor,
			orDash(n.Version), orDash(n.Address), nodeText(n)})
	}
	for _, address := range s.Unheard {
		rows = append(rows, []string{"?", string(state.RoleUnknown), string(state.HealthUnknown), "-", "-", "-", "-",
			"no sidecar was ever heard at " + address + " (cluster.join)"})
	}
	table(w, rows)
	say(w, "\n")
	for _, n := range s.Nodes {
		if n.Detail != "" {
			say(w, "%s: %s\n", n.Name, withCure(n.Detail, n.Cure))
		}
	}
	if l := leaseLine(s); l != "" {
		say(w, "lease: %s\n", l)
	}
	if s.FailoverSeconds != nil {
		held := ""
		if s.Paused != nil && s.Paused.Node == "" {
			held = "; held by a pause"
		}
		if s.Failover != nil {
			held += "; " + withCure(s.Failover.Summary(), s.Failover.Fix)
		}
		say(w, "failover: after %g s without a sign of life%s\n", *s.FailoverSeconds, held)
	}
	if !s.CutOffSince.IsZero() {
		say(w, "%s\n", &watchdog.CutOff{Since: s.CutOffSince, Leader: s.Quorum, Reached: s.Reached, Unreached: s.Unreached, Refused: s.Refused})
	} else if s.Leader == "" { // an older daemon does not speak of a quorum
		say(w, "no quorum: nothing can be rebuilt; a new cluster waits for every node of cluster.join\n")
	}
	if len(s.Awaited) > 0 {
		say(w, "%s\n", state.AwaitedText(s.Awaited))
	}
	for _, node := range s.KeptOut {
		say(w, "%s\n", state.KeptOutText(node))
	}
	for _, p := range s.Pauses {
		say(w, "%s\n", pauseText(p))
	}
	if s.Breaker.Open {
		say(w, "breaker: OPEN since %s: %s; look at it, then `resilver ack`\n", stampText(s.Breaker.Since), s.Breaker.Reason)
	}
	secretFindings(w, s.Secret)
	rowsText(w, s.Nodes)
}

// nodeText says in a few words what is going on with a node.
func nodeText(n admin.NodeStatus) string {
	if p := n.Rebuild; p != nil {
		switch text := progressText(*p); {
		case p.Trigger == state.TriggerRollback:
			return "rollback: " + text
		case p.Drill():
			return p.Trigger + " from " + p.Donor + ": " + text
		default:
			return "from " + p.Donor + ": " + text
		}
	}
	if is := (state.State{Conditions: n.Conditions}); is.Has(state.NoData) || is.Has(state.Starting) {
		return "first start, see below"
	}
	if n.Detail != "" && n.Reason != "" {
		return string(n.Reason) + ", see below"
	}
	if n.Health == state.HealthHealthy {
		if n.Drill != nil && n.Drill.Outcome == watchdog.Failed {
			return fmt.Sprintf("%s failed at %s: %s", n.Drill.Trigger, stampText(n.Drill.Ended), n.Drill.Error)
		}
		return ""
	}
	return string(n.Reason)
}

func pauseText(p watchdog.Pause) string {
	until := resumeOf(p.Node)
	if !p.Until.IsZero() {
		until = p.Until.String()
	}
	return fmt.Sprintf("paused: %s, by %s, until %s: %s", cmp.Or(p.Node, "the cluster"), orDash(p.By), until, p.Reason)
}
