package lab

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"
)

// encryptionTimeout limits each wait for a cluster to encrypt its tables or to recover from a restart.
const encryptionTimeout = 2 * time.Minute

// KeyFile returns the path of the node's keyring (MySQL) or key file (MariaDB) in an encrypted lab. It is outside the
// datadir.
func (n *Node) KeyFile() string {
	return filepath.Join(n.keysDir(), n.cluster.engine.choose("keyring", "keyfile.enc"))
}

func (n *Node) keysDir() string { return filepath.Join(n.dir, "keys") }

// usesKeyring reports whether the lab's servers load MySQL's keyring component.
func (c *Cluster) usesKeyring() bool { return c.setup.Encrypted && c.Engine() == MySQL }

// usesKeyFile reports whether the lab's servers load MariaDB's file_key_management.
func (c *Cluster) usesKeyFile() bool { return c.setup.Encrypted && c.Engine() == MariaDB }

// encryptionOptions returns the my.cnf lines that make the node encrypt everything at rest, if the lab is encrypted.
func (n *Node) encryptionOptions() []string {
	switch {
	case n.cluster.usesKeyring():
		return []string{
			"default_table_encryption=ON",
			"innodb_redo_log_encrypt=ON",
			"innodb_undo_log_encrypt=ON",
			"binlog_encryption=ON",
		}
	case n.cluster.usesKeyFile():
		return []string{
			"plugin_load_add=file_key_management",
			"file_key_management_filename=" + n.KeyFile(),
			"file_key_management_filekey=FILE:" + n.KeyPasswordFile(),
			"innodb_encrypt_tables=ON",
			"innodb_encryption_threads=1", // encrypts the tablespaces that came from the template
			"innodb_encrypt_log=ON",
			"innodb_encrypt_temporary_tables=ON",
			"encrypt_binlog=ON",
			"aria_encrypt_tables=ON",
			"encrypt_tmp_files=ON",
			"encrypt_tmp_disk_tables=ON",
		}
	}
	return nil
}

// createKeyStore creates the files with which the node's server finds its keys, if the lab is encrypted.
func (n *Node) createKeyStore(ctx context.Context) error {
	c := n.cluster
	if !c.setup.Encrypted {
		return nil
	}
	if err := c.users.mkdirOwned(n.keysDir(), 0o700); err != nil {
		return err
	}
	if c.usesKeyring() {
		return n.installKeyring(ctx)
	}
	return n.WriteKeys(c.Keys())
}

// encryptTemplateData encrypts the tablespaces that the nodes of a new lab have copied from the template, and waits
// until all nodes have finished. The template itself is not encrypted, so MySQL nodes share no keys.
func (c *Cluster) encryptTemplateData(ctx context.Context) error {
	c.printProgress("encrypting the tables")
	if c.usesKeyring() {
		primary := c.Node(1)
		err := primary.ExecSQL(ctx, "ALTER DATABASE lab DEFAULT ENCRYPTION='Y'", "ALTER TABLESPACE mysql ENCRYPTION='Y'")
		if err != nil {
			return err
		}
		return c.alterLabTables(ctx, primary, "ENCRYPTION='Y'")
	}

	const pending = "SELECT COUNT(*) FROM information_schema.INNODB_TABLESPACES_ENCRYPTION " +
		"WHERE MIN_KEY_VERSION = 0 OR ROTATING_OR_FLUSHING"
	for _, n := range c.Nodes {
		// The default rate would take minutes. The setting lasts only until the next restart.
		if err := n.ExecSQL(ctx, "SET GLOBAL innodb_encryption_rotation_iops=100000"); err != nil {
			return err
		}
	}
	for _, n := range c.Nodes {
		err := WaitFor(ctx, encryptionTimeout, n.Name+" to encrypt its tablespaces", func(ctx context.Context) (bool, string) {
			count, err := n.QueryValue(ctx, pending)
			return count == "0", fmt.Sprintf("%s are left, %v", count, err)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// alterLabTables sets a table option on the InnoDB tables of the schema lab, and waits until all replicas have done so.
func (c *Cluster) alterLabTables(ctx context.Context, primary *Node, option string) error {
	tables, err := primary.QueryRows(ctx,
		"SELECT TABLE_NAME AS name FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'lab' AND ENGINE = 'InnoDB'")
	if err != nil {
		return err
	}
	for _, table := range tables {
		if err := primary.ExecSQL(ctx, fmt.Sprintf("ALTER TABLE lab.`%s` %s", table["name"], option)); err != nil {
			return err
		}
	}
	return c.waitForReplicasOf(ctx, primary)
}

// waitForReplicasOf waits until all other servers have executed the transactions that primary has now.
func (c *Cluster) waitForReplicasOf(ctx context.Context, primary *Node) error {
	gtids, err := primary.ExecutedGTIDs(ctx)
	if err != nil {
		return err
	}
	for _, replica := range c.serversExcept(primary) {
		if err := replica.WaitExecuted(ctx, gtids, encryptionTimeout); err != nil {
			return err
		}
	}
	return nil
}

// RotateKeys rotates the keys of a healthy encrypted lab, and waits until all nodes use the new ones.
//
// On MySQL, every node gets new master keys for InnoDB and for its binary logs. MariaDB's plugin has no key versions, so
// every key file gets a new key ID, the servers restart one at a time, and the tables of the schema lab move to that
// ID. With automatic failover, those restarts may leave another node as the primary.
func (c *Cluster) RotateKeys(ctx context.Context) error {
	switch {
	case c.usesKeyring():
		return c.rotateMasterKeys(ctx)
	case c.usesKeyFile():
		return c.rotateToNewKeyID(ctx)
	}
	return errors.New("this lab has no keys to rotate: create one with `resilver-lab up --encrypted`")
}
