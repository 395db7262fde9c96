package cli

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"resilver/cmd/internal/bundle"
	"resilver/gossip"
	"resilver/gossip/peer"
	"resilver/watchdog/state"
)

const day = 24 * time.Hour

func (a *app) certsCommand() *cobra.Command {
	c := &cobra.Command{
		Use:     "certs",
		GroupID: "setup",
		Args:    cobra.NoArgs,
		Short:   "Create and inspect the cluster's certificates and gossip key",
		RunE:    func(c *cobra.Command, _ []string) error { return c.Help() },
	}
	c.AddCommand(a.certsInitCommand(), a.certsIssueCommand(), a.certsShowCommand())
	return c
}

func (a *app) certsInitCommand() *cobra.Command {
	var dir, cluster string
	c := &cobra.Command{
		Use:   "init --cluster NAME",
		Args:  cobra.NoArgs,
		Short: "Create a CA and a gossip key (once per cluster)",
		RunE: func(*cobra.Command, []string) error {
			if err := peer.InitCA(dir, cluster); err != nil {
				return err
			}
			gossipKeyFile := filepath.Join(dir, bundle.GossipKeyFile)
			if err := peer.WriteNewFile(gossipKeyFile, []byte(gossip.NewKey()), 0o600); err != nil {
				return err
			}

			files := map[string]string{
				"ca":         filepath.Join(dir, peer.CACertFile),
				"ca_key":     filepath.Join(dir, peer.CAKeyFile),
				"gossip_key": gossipKeyFile,
			}
			if a.wantsJSON() {
				return a.printJSON(files)
			}
			a.printf("created %s, %s and %s\nDo not store %s on the nodes: it can issue a certificate for any node. Copy the gossip key to every node.\n",
				files["ca"], files["ca_key"], files["gossip_key"], files["ca_key"])
			return nil
		},
	}

	c.Flags().StringVar(&dir, "dir", ".", "directory to create the files in")
	c.Flags().StringVar(&cluster, "cluster", "", "cluster name, as in cluster.name (required)")
	_ = c.MarkFlagRequired("cluster")
	return c
}

func (a *app) certsIssueCommand() *cobra.Command {
	var caDir, outDir, cluster, node string
	var hosts []string
	var days int
	var arbiter bool
	c := &cobra.Command{
		Use:   "issue --cluster NAME --node NAME",
		Args:  cobra.NoArgs,
		Short: "Issue a certificate for one node",
		RunE: func(*cobra.Command, []string) error {
			if days < 1 {
				return &usageError{fmt.Errorf("--days %d: must be at least 1", days)}
			}
			if outDir == "" {
				outDir = filepath.Join(caDir, node)
			}

			issue := peer.Issue
			if arbiter {
				issue = peer.IssueArbiter
			}
			if err := issue(caDir, outDir, cluster, node, hosts, time.Duration(days)*day); err != nil {
				return hintIfNotExist(err, "create the CA with `resilver certs init`, or specify its directory with --dir")
			}

			files := map[string]string{
				"ca":   filepath.Join(outDir, peer.CACertFile),
				"cert": filepath.Join(outDir, node+".crt"),
				"key":  filepath.Join(outDir, node+".key"),
			}
			if a.wantsJSON() {
				return a.printJSON(files)
			}
			a.printf("created %s and %s\nAdd them to the configuration of %s:\n  tls: {ca: %s, cert: %s, key: %s}\n",
				files["cert"], files["key"], node, files["ca"], files["cert"], files["key"])
			return nil
		},
	}

	c.Flags().StringVar(&caDir, "dir", ".", "CA directory")
	c.Flags().StringVar(&outDir, "out", "", "output directory (default: a subdirectory of --dir named after the node)")
	c.Flags().StringVar(&cluster, "cluster", "", "cluster name, as in cluster.name (required)")
	c.Flags().StringVar(&node, "node", "", "node name, as in node.name (required)")
	c.Flags().StringSliceVar(&hosts, "host", nil, "host name or address of the node (repeatable)")
	c.Flags().BoolVar(&arbiter, "arbiter", false, "issue an arbiter's certificate, which gives no access to data")
	c.Flags().IntVar(&days, "days", 5*365, "validity period in days; a certificate never outlasts its CA")
	_ = c.MarkFlagRequired("cluster")
	_ = c.MarkFlagRequired("node")
	return c
}

// certificateOutput is the JSON of certs show.
type certificateOutput struct {
	File        string      `json:"file"`
	Cluster     string      `json:"cluster"`
	Node        *string     `json:"node"`
	CA          bool        `json:"ca"`
	Arbiter     bool        `json:"arbiter"`
	Hosts       []string    `json:"hosts"`
	NotBefore   state.Stamp `json:"not_before"`
	NotAfter    state.Stamp `json:"not_after"`
	Issuer      string      `json:"issuer"`
	Serial      string      `json:"serial"`
	Fingerprint string      `json:"fingerprint"`
}

func (a *app) certsShowCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "show FILE...",
		Args:  cobra.MinimumNArgs(1),
		Short: "Show certificates and when they expire",
		RunE: func(_ *cobra.Command, args []string) error {
			certs := []certificateOutput{}
			for _, file := range args {
				cert, err := describeCertificate(file)
				if err != nil {
					return err
				}
				certs = append(certs, cert)
			}

			if a.wantsJSON() {
				return a.printJSON(certs)
			}
			printCertificates(a.Stdout, certs)
			return nil
		},
	}
}

func describeCertificate(file string) (certificateOutput, error) {
	info, err := peer.ReadCertInfo(file)
	if err != nil {
		return certificateOutput{}, err
	}

	cert := certificateOutput{
		File:        file,
		Cluster:     info.Cluster,
		CA:          info.CA,
		Arbiter:     info.Arbiter,
		Hosts:       append([]string{}, info.Hosts...),
		NotBefore:   state.StampOf(info.NotBefore),
		NotAfter:    state.StampOf(info.NotAfter),
		Issuer:      info.Issuer,
		Serial:      info.Serial,
		Fingerprint: info.Fingerprint,
	}
	if info.Node != "" {
		cert.Node = &info.Node
	}
	return cert, nil
}

func printCertificates(w io.Writer, certs []certificateOutput) {
	rows := [][]string{{"FILE", "CLUSTER", "NODE", "HOSTS", "NOT AFTER", "EXPIRES IN", "ISSUER"}}
	for _, cert := range certs {
		node := "(authority)"
		if cert.Node != nil {
			node = *cert.Node
		}
		if cert.Arbiter {
			node += " (arbiter)"
		}

		hosts := orDash(strings.Join(cert.Hosts, " "))
		expiresIn := daysLeftText(time.Until(cert.NotAfter.Time))
		rows = append(rows, []string{cert.File, cert.Cluster, node, hosts, cert.NotAfter.String(), expiresIn, cert.Issuer})
	}
	printTable(w, rows)
}

func daysLeftText(left time.Duration) string {
	if left <= 0 {
		return "EXPIRED"
	}
	return fmt.Sprintf("%d days", int(left/day))
}
