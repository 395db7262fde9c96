package sidecar

import (
	"errors"
	"fmt"
	"io/fs"

	"resilver/config"
	"resilver/config/quote"
	"resilver/config/secret"
	"resilver/gossip/consensus"
	"resilver/gossip/peer"
	"resilver/healing/clone/donor"
	"resilver/watchdog/web"
)

// CheckConfig returns the problems for which [New] would reject a configuration. Callers pass it to [config.Load], so that
// `resilver check-config` does not accept a file that `resilver run` rejects.
func CheckConfig(cfg *config.Config) config.Problems {
	var problems config.Problems
	for section, name := range map[string]string{"node": cfg.Node.Name, "cluster": cfg.Cluster.Name} {
		if err := peer.CheckName(section, name); err != nil {
			problems = append(problems, cfg.Problem(section+".name", err.Error(), ""))
		}
	}

	if cfg.Lease.TTL < consensus.MinTTL {
		problems = append(problems, cfg.Problem("lease.ttl",
			fmt.Sprintf("%v is too short", cfg.Lease.TTL), fmt.Sprintf("use at least %v", consensus.MinTTL)))
	}

	tools := map[string]config.Tool{
		"rebuild.mariabackup": cfg.Rebuild.Mariabackup,
		"rebuild.xtrabackup":  cfg.Rebuild.Xtrabackup,
	}
	for path, tool := range tools {
		for i, arg := range tool.Args {
			if err := donor.CheckArgs([]string{arg}); err != nil {
				problems = append(problems, cfg.Problem(fmt.Sprintf("%s.args[%d]", path, i), err.Error(), "remove it"))
			}
		}
	}

	if file := cfg.HTTP.WebConfig; file != "" {
		if err := web.CheckConfig(file); err != nil {
			problems = append(problems, cfg.Problem("http.web_config", err.Error(),
				"use the web configuration format of the Prometheus exporter toolkit, or leave it empty"))
		}
	}
	return problems
}

// CheckCertificates verifies that the certificate, its key, the CA, and the node and cluster names match, for
// `resilver check-config` and `resilver doctor`. Like [New], it accepts an expired certificate. A file that the current
// user may not read causes a warning. Package config already reports files that are missing or accessible to others.
func CheckCertificates(cfg *config.Config) (problems, warnings config.Problems) {
	tls := cfg.Cluster.TLS
	if !tls.Configured() || secret.CheckFile(tls.Key) != nil {
		return nil, nil
	}

	err := peer.CheckFiles(peer.Options{
		Cluster:  cfg.Cluster.Name,
		Node:     cfg.Node.Name,
		Arbiter:  cfg.Node.Arbiter,
		CAFile:   tls.CA,
		CertFile: tls.Cert,
		KeyFile:  tls.Key,
	})
	switch {
	case err == nil, errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case errors.Is(err, fs.ErrPermission):
		return nil, config.Problems{cfg.Problem("cluster.tls", "the certificate was not checked: "+err.Error(),
			"run the check as the user that runs the sidecar")}
	}
	return config.Problems{cfg.Problem("cluster.tls.cert", err.Error(),
		"use a certificate that matches node.name, cluster.name, key and ca; run `resilver certs show "+quote.Shell(tls.Cert)+"` to see which node it belongs to")}, nil
}
