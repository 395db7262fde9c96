package install

import (
	"context"
	"errors"
	"fmt"
)

// decideProvisioning decides whether the installation provisions this empty server, that is, makes it a replica by
// cloning another node. It stores the decision in p.Provision, and asks the operator unless --provision was given. If
// the decision is no, a note explains how to provision the server later. primary is the name of the primary node.
func (p *planner) decideProvisioning(primary string) (err error) {
	const command = "`sudo resilver install --provision`"
	if p.NoSystemd {
		p.Provision = false
		p.Notes = append(p.Notes, "this server is empty: once its sidecar is running, run `resilver rebuild --provision --follow` to make it a replica")
		return nil
	}

	if !p.Provision && p.ConfirmProvision != nil {
		if p.Provision, err = p.ConfirmProvision(primary); err != nil {
			return err
		}
	}
	if !p.Provision {
		p.Notes = append(p.Notes, fmt.Sprintf("this server is empty: run %s to make it a replica of %s", command, primary))
		return nil
	}

	p.Restart = true // no application uses an empty server
	p.Notes = append(p.Notes, rootPasswordNote(p.Node))
	return nil
}

// planJoin adds a change that asks the sidecar to make this empty server a replica, by cloning another node. It is the
// last step, because it needs the running sidecar. It adds nothing if resilver sets up the whole cluster's replication
// (p.setsUpReplication), because the sidecar then starts the clone without being asked.
func (p *planner) planJoin(context.Context) error {
	if !p.Provision || !p.Server.isNewReplica || p.setsUpReplication() {
		return nil
	}

	description := "make this server a replica"
	if p.peers.Primary != "" {
		description += " of " + p.peers.Primary
	}
	p.addChange(description+" by cloning another node", func(ctx context.Context) error {
		return p.Join(ctx, p.Config.Admin.Socket)
	})
	return nil
}

func rootPasswordNote(node string) string {
	return "the clone replaces the accounts on " + node + ", so root's password becomes the primary's; if /root/.my.cnf has the old one, update it"
}

// classifyStandaloneServer refuses a server without a replication source, marks it as a new replica, or leaves it as it
// is. The parameter primary names the node that the other sidecars report as the primary, or is "". If there is a
// primary, a server with data is refused, because it would be a second primary. An empty server is marked as a new
// replica if there is a primary, or if --provision was given.
func (p *planner) classifyStandaloneServer(ctx context.Context, primary string) error {
	if primary == "" && !p.Provision {
		return nil
	}

	empty, err := p.Server.isEmpty(ctx)
	switch {
	case err != nil:
		return err
	case !empty && primary != "":
		return fmt.Errorf("%s is the primary, but this server is also writable and has no replication source: resilver heals nothing while there are two primaries. First make this server a replica of %s, or make %s a replica of this server", primary, primary, primary)
	case !empty:
		p.Notes = append(p.Notes, "--provision is ignored because this server is not empty: it has schemas or tables")
		return nil
	case primary == "" && p.Bundle != nil && !p.Inspect: // setup inspects all nodes before it installs the primary
		return errors.New("cannot provision: no reachable sidecar reports a primary. Install resilver on the primary, then retry")
	}

	p.Server.isNewReplica = true
	p.Server.plannedServerID = ServerIDFromAddress(p.Config.Cluster.Advertise)
	return p.decideProvisioning(primary)
}

// isEmpty reports whether the server has no user schemas or tables.
func (s *Server) isEmpty(ctx context.Context) (bool, error) {
	objects, err := s.sql.Objects(ctx)
	if err != nil {
		return false, err
	}
	for _, o := range objects {
		if o.Kind == "table" || o.Kind == "schema" {
			return false, nil
		}
	}
	return true, nil
}
