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
		Short: "Suspend new rebuilds and failovers, for the cluster or one node",
		RunE: func(c *cobra.Command, _ []string) error {
			switch {
			case req.Reason == "":
				return &usageError{errors.New("the reason is empty: give one with --reason, for the other operators")}
			case length < 0:
				return &usageError{fmt.Errorf("--for %v is negative", length)}
			}
			req.ForSeconds = length.Seconds()
			what, until := cmp.Or(req.Node, "every node")+" is", resumeCommandText(req.Node)
			if length > 0 {
				until = stampText(state.StampOf(time.Now().Add(length))) + ", or " + until
			}
			done := what + " paused, until " + until
			return a.requestChange(c, &done, func(daemon *admin.Client, ctx context.Context) error {
				before, _ := daemon.Status(ctx) // for the words alone: another may last longer
				for _, p := range before.Pauses {
					if p.Node == "" || p.Node == req.Node {
						done += "; also " + pauseText(p)
					}
				}
				if req.Node != "" {
					done += fmt.Sprintf("; %s can still be a donor: set `node.donor: false` in its configuration to prevent that", req.Node)
				}
				return daemon.Pause(ctx, req)
			})
		},
	}
	c.Flags().StringVar(&req.Reason, "reason", "", "reason to show to other operators (required)")
	addDurationFlag(c, &length, "for", 0, "duration, such as 2h or 7d (default: until resume)")
	c.Flags().StringVar(&req.Node, "node", "", "pause only this node; it can still be a donor unless it has node.donor: false")
	_ = c.MarkFlagRequired("reason")
	return c
}

// resumeCommandText is the command that ends the pause of a node, or of the cluster.
func resumeCommandText(node string) string {
	if node == "" {
		return "`resilver resume`"
	}
	return "`resilver resume --node " + quote.Shell(node) + "`"
}

func (a *app) resumeCommand() *cobra.Command {
	var req admin.ResumeRequest
	c := &cobra.Command{
		Use: "resume", GroupID: "brake", Args: cobra.NoArgs,
		Short: "Lift all pauses of the cluster, or of one node",
		RunE: func(c *cobra.Command, _ []string) error {
			done := "the cluster is not paused"
			if req.Node != "" {
				done = req.Node + " has no pause of its own"
			}
			return a.requestChange(c, &done, func(daemon *admin.Client, ctx context.Context) error {
				before, _ := daemon.Status(ctx) // for the words alone
				for _, p := range before.Pauses {
					if p.Node == req.Node {
						done += fmt.Sprintf("; lifted the pause by %s (%s)", orDash(p.By), p.Reason)
					} else if p.Node == "" || req.Node == "" {
						done += "; still " + pauseText(p)
					}
				}
				return daemon.Resume(ctx, req)
			})
		},
	}
	c.Flags().StringVar(&req.Node, "node", "", "lift the pauses of this node")
	return c
}

func (a *app) ackCommand() *cobra.Command {
	var dataLoss bool
	c := &cobra.Command{
		Use: "ack", GroupID: "brake", Args: cobra.NoArgs,
		Short: "Close the circuit breaker, or acknowledge a failover's data loss",
		Long: `Close the circuit breaker, so that rebuilds can start again. First find out why it
opened, with "resilver history".

With --data-loss, acknowledge instead that a failover lost data, or may have. This
only clears the warning in "resilver status". It changes no data, and leaves the
circuit breaker as it is.

Run either on any node.`,
		RunE: func(c *cobra.Command, _ []string) error {
			if dataLoss {
				return callAndPrint(a, c, (*admin.Client).AckDataLoss, ackDataLossText)
			}
			return callAndPrint(a, c, (*admin.Client).Ack, ackText)
		},
	}
	c.Flags().BoolVar(&dataLoss, "data-loss", false, "acknowledge the data loss that status reports, instead of closing the circuit breaker")
	return c
}

func ackDataLossText(answer admin.AckDataLossResponse) string {
	if len(answer.Failovers) == 0 {
		return "there is no data loss to acknowledge"
	}

	var lines []string
	for _, r := range answer.Failovers {
		line := fmt.Sprintf("acknowledged the failover %s -> %s at %s: %s", r.Failover.From, r.Node, stampText(r.Ended), r.Failover.DataLossMessage)
		lines = append(lines, quote.Line(line))
	}
	return strings.Join(lines, "\n")
}

// ackText says what an ack has ended; an older daemon does not tell.
func ackText(ended admin.AckResponse) string {
	const closed = "the circuit breaker is closed"
	var out []string
	switch b := ended.Breaker; {
	case b == nil:
		return closed
	case b.Open:
		out = append(out, quote.Line(fmt.Sprintf("%s; it was open since %s: %s", closed, stampText(b.Since), b.Reason)))
	}
	if l := ended.Lease; l != nil {
		out = append(out, quote.Line(fmt.Sprintf("revoked the rebuild lease of %s, held since %s and stuck in its critical phase: rebuild %s", l.Holder, stampText(l.Since), l.ID)))
	}
	if len(out) == 0 {
		return "nothing to acknowledge: the circuit breaker is closed, and no rebuild lease is stuck (for a failover's data loss, use `resilver ack --data-loss`)"
	}
	return strings.Join(out, "\n")
}
