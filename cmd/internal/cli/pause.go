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
	var duration time.Duration
	c := &cobra.Command{
		Use:     "pause --reason R",
		GroupID: "automation",
		Args:    cobra.NoArgs,
		Short:   "Suspend new rebuilds and failovers, for the cluster or one node",
		RunE:    func(c *cobra.Command, _ []string) error { return a.pause(c, req, duration) },
	}

	c.Flags().StringVar(&req.Reason, "reason", "", "reason to show to other operators (required)")
	addDurationFlag(c, &duration, "for", 0, "duration, such as 2h or 7d (default: until resume)")
	c.Flags().StringVar(&req.Node, "node", "",
		"pause only this node; it can still be a donor unless it has node.donor: false")
	_ = c.MarkFlagRequired("reason")
	return c
}

// pause suspends automatic actions for the cluster or for req.Node. A duration of 0 means until `resilver resume`.
func (a *app) pause(c *cobra.Command, req admin.PauseRequest, duration time.Duration) error {
	switch {
	case req.Reason == "":
		return &usageError{errors.New("the reason is empty: give one with --reason, for the other operators")}
	case duration < 0:
		return &usageError{fmt.Errorf("--for %v is negative", duration)}
	}
	req.ForSeconds = duration.Seconds()

	until := resumeCommandText(req.Node)
	if duration > 0 {
		until = stampText(state.StampOf(time.Now().Add(duration))) + ", or " + until
	}
	message := cmp.Or(req.Node, "every node") + " is paused, until " + until

	return a.requestChange(c, &message, func(client *admin.Client, ctx context.Context) error {
		// The status is only needed for the message, which lists the existing pauses because they may last longer.
		status, _ := client.Status(ctx)
		for _, existing := range status.Pauses {
			if existing.Node == "" || existing.Node == req.Node {
				message += "; also " + pauseText(existing)
			}
		}
		if req.Node != "" {
			message += fmt.Sprintf("; %s can still be a donor: set `node.donor: false` in its configuration to prevent that", req.Node)
		}

		return client.Pause(ctx, req)
	})
}

// resumeCommandText returns the command that lifts the pause of a node, or of the cluster if node is empty.
func resumeCommandText(node string) string {
	if node == "" {
		return "`resilver resume`"
	}
	return "`resilver resume --node " + quote.Shell(node) + "`"
}

func (a *app) resumeCommand() *cobra.Command {
	var req admin.ResumeRequest
	c := &cobra.Command{
		Use:     "resume",
		GroupID: "automation",
		Args:    cobra.NoArgs,
		Short:   "Lift all pauses of the cluster, or of one node",
		RunE: func(c *cobra.Command, _ []string) error {
			message := "the cluster is not paused"
			if req.Node != "" {
				message = req.Node + " has no pause of its own"
			}

			return a.requestChange(c, &message, func(client *admin.Client, ctx context.Context) error {
				status, _ := client.Status(ctx) // only needed for the message
				for _, pause := range status.Pauses {
					if pause.Node == req.Node {
						message += fmt.Sprintf("; lifted the pause by %s (%s)", orDash(pause.By), pause.Reason)
					} else if pause.Node == "" || req.Node == "" {
						message += "; still " + pauseText(pause)
					}
				}
				return client.Resume(ctx, req)
			})
		},
	}

	c.Flags().StringVar(&req.Node, "node", "", "lift the pauses of this node")
	return c
}

func (a *app) ackCommand() *cobra.Command {
	var dataLoss bool
	c := &cobra.Command{
		Use:     "ack",
		GroupID: "automation",
		Args:    cobra.NoArgs,
		Short:   "Close the circuit breaker, or acknowledge a failover's data loss",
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

	c.Flags().BoolVar(&dataLoss, "data-loss", false,
		"acknowledge the data loss that status reports, instead of closing the circuit breaker")
	return c
}

// ackDataLossText returns the output of `resilver ack --data-loss`: one line for each failover whose data loss the
// operator has just acknowledged.
func ackDataLossText(response admin.AckDataLossResponse) string {
	if len(response.Failovers) == 0 {
		return "there is no data loss to acknowledge"
	}

	var lines []string
	for _, r := range response.Failovers {
		line := fmt.Sprintf("acknowledged the failover %s -> %s at %s: %s", r.Failover.From, r.Node, stampText(r.Ended), r.Failover.DataLossMessage)
		lines = append(lines, quote.Line(line))
	}
	return strings.Join(lines, "\n")
}

// ackText returns the output of `resilver ack`. It says whether the command has closed the circuit breaker, which
// suspends rebuilds while it is open, and whether it has revoked the lease of a stuck rebuild.
func ackText(response admin.AckResponse) string {
	const closed = "the circuit breaker is closed"
	breaker := response.Breaker
	if breaker == nil { // an older sidecar reports no details
		return closed
	}

	var lines []string
	if breaker.Open {
		line := fmt.Sprintf("%s; it was open since %s: %s", closed, stampText(breaker.Since), breaker.Reason)
		lines = append(lines, quote.Line(line))
	}
	if lease := response.Lease; lease != nil {
		line := fmt.Sprintf("revoked the rebuild lease of %s, held since %s and stuck in its critical phase: rebuild %s",
			lease.Holder, stampText(lease.Since), lease.ID)
		lines = append(lines, quote.Line(line))
	}

	if len(lines) == 0 {
		return "nothing to acknowledge: the circuit breaker is closed, and no rebuild lease is stuck (for a failover's data loss, use `resilver ack --data-loss`)"
	}
	return strings.Join(lines, "\n")
}
