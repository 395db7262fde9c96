package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/config/quote"
	"resilver/watchdog/admin"
	"resilver/watchdog/state"
)

func (a *app) pauseCommand() *cobra.Command {
	var req admin.PauseRequest
	var length time.Duration
	c := &cobra.Command{
		Use: "pause --reason R", GroupID: "brake", Args: cobra.NoArgs,
		Short: "let no rebuild or failover begin, on any node or on one; one under way goes on",
		RunE: func(c *cobra.Command, _ []string) error {
			switch {
			case req.Reason == "":
				return &usageError{errors.New("the reason is empty: give one by --reason, for the other operators")}
			case length < 0:
				return &usageError{fmt.Errorf("--for %v is negative", length)}
			}
			req.ForSeconds = length.Seconds()
			what, until := cmp.Or(req.Node, "every node")+" is", resumeOf(req.Node)
			if length > 0 {
				until = stampText(state.StampOf(time.Now().Add(length))) + ", or " + until
			}
			done := what + " paused, until " + until
			return a.change(c, &done, func(daemon *admin.Client, ctx context.Context) error {
				before, _ := daemon.Status(ctx) // for the words alone: another may last longer
				for _, p := range before.Pauses {
					if p.Node == "" || p.Node == req.Node {
						done += "; also " + pauseText(p)
					}
				}
				if req.Node != "" {
					done += fmt.Sprintf("; the pause does not keep %s from giving copies to others: `node.donor: false` in its configuration does", req.Node)
				}
				return daemon.Pause(ctx, req)
			})
		},
	}
	c.Flags().StringVar(&req.Reason, "reason", "", "why, for the others (required)")
	c.Flags().DurationVar(&length, "for", 0, "for how long, such as 2h; without it until resume")
	c.Flags().StringVar(&req.Node, "node", "", "only this node; it goes on giving copies, unless it has node.donor: false")
	_ = c.MarkFlagRequired("reason")
	return c
}

// resumeOf is the command that ends the pause of a node, or of the cluster.
func resumeOf(node string) string {
	if node == "" {
		return "`resilver resume`"
	}
	return "`resilver resume --node " + quote.Shell(node) + "`"
}

func (a *app) resumeCommand() *cobra.Command {
	var req admin.ResumeRequest
	c := &cobra.Command{
		Use: "resume", GroupID: "brake", Args: cobra.NoArgs,
		Short: "end all pauses of the cluster, or of one node",
		RunE: func(c *cobra.Command, _ []string) error {
			done := "the cluster is not paused"
			if req.Node != "" {
				done = req.Node + " has no pause of its own"
			}
			return a.change(c, &done, func(daemon *admin.Client, ctx context.Context) error {
				before, _ := daemon.Status(ctx) // for the words alone
				for _, p := range before.Pauses {
					if p.Node == req.Node {
						done += fmt.Sprintf("; ended: the pause of %s (%s)", orDash(p.By), p.Reason)
					} else if p.Node == "" || req.Node == "" {
						done += "; still " + pauseText(p)
					}
				}
				return daemon.Resume(ctx, req)
			})
		},
	}
	c.Flags().StringVar(&req.Node, "node", "", "the pauses of this node")
	return c
}

func (a *app) ackCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ack", GroupID: "brake", Args: cobra.NoArgs,
		Short: "close the breaker, once an operator has looked at what opened it",
		RunE: func(c *cobra.Command, _ []string) error {
			return told(a, c, (*admin.Client).Ack, ackText)
		},
	}
}

// ackText says what an ack has ended; an older daemon does not tell.
func ackText(ended admin.AckAnswer) string {
	const closed = "the breaker is closed"
	var out []string
	switch b := ended.Breaker; {
	case b == nil:
		return closed
	case b.Open:
		out = append(out, quote.Line(fmt.Sprintf("%s; it was open since %s: %s", closed, stampText(b.Since), b.Reason)))
	}
	if l := ended.Lease; l != nil {
		out = append(out, quote.Line(fmt.Sprintf("the lease of %s is ended, which it held since %s and was critical for too long: rebuild %s", l.Holder, stampText(l.Since), l.ID)))
	}
	if len(out) == 0 {
		return "there was nothing to end: the breaker was not open, and no lease was critical for too long"
	}
	return strings.Join(out, "\n")
}
