package cli

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"resilver/cmd/internal/bundle"
	"resilver/cmd/internal/install"
	"resilver/config"
	"resilver/config/quote"
	"resilver/config/secret"
)

const (
	// backupOff is the value of a backup flag that turns its setting off.
	backupOff = "none"
	emptyYAML = `""`

	storeKey       = "backup.store"
	scheduleKey    = "backup.schedule"
	keepKey        = "backup.keep"
	archiveKey     = "backup.archive_binlogs"
	recipientsKey  = "backup.age.recipients"
	accessKeyIDKey = "backup.s3.access_key_id"
	secretFileKey  = "backup.s3.secret_access_key_file"

	credentialsFlag = "backup-s3-credentials-file"
)

// backupTextFlags are the flags of setup whose value is that of one configuration key.
var backupTextFlags = []struct{ name, key, usage string }{
	{"backup-store", storeKey, "`STORE` for the backups of all data nodes: a directory or s3://BUCKET/PREFIX; none turns backups off"},
	{"backup-schedule", scheduleKey, "when to take a backup, as a `CRON` expression such as \"0 2 * * *\", or none"},
	{"backup-keep", keepKey, "`DURATION` for which scheduled backups are kept, such as 14d (7d in a new cluster)"},
	{"backup-s3-endpoint", "backup.s3.endpoint", "`URL` of the S3 server; none means Amazon S3"},
	{"backup-s3-region", "backup.s3.region", "`REGION` of the bucket; none asks the server"},
}

// backupCountFlags are like backupTextFlags, for keys whose value is a number.
var backupCountFlags = []struct{ name, key, usage string }{
	{"backup-keep-weekly", "backup.keep_weekly", "also keep one backup of each of the last `N` weeks; 0 or none turns that off"},
	{"backup-keep-monthly", "backup.keep_monthly", "also keep one backup of each of the last `N` months; 0 or none turns that off"},
}

// backupFlags are the flags of setup that configure the backups of all data nodes. An omitted flag changes nothing.
type backupFlags struct {
	set             *pflag.FlagSet
	recipients      []string
	archive         bool
	credentialsFile string
}

func (b *backupFlags) register(c *cobra.Command) {
	b.set = c.Flags()
	for _, flag := range slices.Concat(backupTextFlags, backupCountFlags) {
		b.set.String(flag.name, "", flag.usage)
	}
	b.set.StringVar(&b.credentialsFile, credentialsFlag, "",
		"`FILE` with the lines aws_access_key_id=... and aws_secret_access_key=..., mode 0600; none removes the credentials")
	b.set.StringSliceVar(&b.recipients, "backup-recipient", nil,
		"age public `KEY` to encrypt backups and binary logs to; can be repeated; none turns encryption off")
	b.set.BoolVar(&b.archive, "backup-archive", false,
		"also archive the binary logs, for point-in-time restores; --backup-archive=false turns that off")
}

// given returns the backup flags on the command line.
func (b *backupFlags) given() (flags []*pflag.Flag) {
	if b.set != nil {
		b.set.Visit(func(f *pflag.Flag) {
			if strings.HasPrefix(f.Name, "backup-") {
				flags = append(flags, f)
			}
		})
	}
	return flags
}

func (b *backupFlags) isSet() bool { return len(b.given()) > 0 }

// read returns the settings in the CA directory with the flags applied, or the zero value if no backup flag is given. It
// changes nothing. Its errors never contain a secret.
func (b *backupFlags) read(caDir string) (bundle.Backup, error) {
	if !b.isSet() {
		return bundle.Backup{}, nil
	}
	saved, err := bundle.LoadBackup(caDir)
	if err != nil {
		return saved, err
	}
	changes, s3Secret, err := b.changedKeys()
	if err != nil {
		return saved, err
	}

	settings := bundle.Backup{Revision: saved.Revision + 1, Keys: map[string]string{}, S3Secret: saved.S3Secret}
	maps.Copy(settings.Keys, saved.Keys)
	maps.Copy(settings.Keys, changes)
	if b.credentialsFile != "" {
		settings.S3Secret = s3Secret
	}
	if changes[storeKey] == emptyYAML {
		settings.Keys[scheduleKey], settings.Keys[archiveKey] = emptyYAML, "false"
	}

	backup, problems := config.BackupFromKeys(settings.Keys)
	_, _, isS3 := backup.Bucket()
	if err := checkStoreFits(backup.Store, isS3, changes); err != nil {
		return saved, err
	}
	if len(problems) > 0 {
		return saved, inTermsOfFlags(problems[0])
	}
	// These spellings keep the nodes' files readable for 0.6.
	if changes[keepKey] != "" {
		settings.Keys[keepKey] = quote.YAML(config.FormatKeep(backup.Keep))
	}
	if backup.Schedule != "" {
		settings.Keys[scheduleKey] = quote.YAML(config.PortableSchedule(backup.Schedule))
	}
	if !isS3 {
		forgetS3(&settings)
	}
	return settings, nil
}

// changedKeys returns the configuration keys that the flags set, as YAML, and the secret key from the credentials file.
func (b *backupFlags) changedKeys() (keys map[string]string, s3Secret string, err error) {
	for _, flag := range b.given() {
		// An unset shell variable must not turn backups or their encryption off.
		if value := strings.TrimSpace(flag.Value.String()); value == "" || value == "[]" {
			return nil, "", fmt.Errorf("--%s is empty. Fix: give it a value, or omit it to leave the setting unchanged", flag.Name)
		}
	}

	keys = map[string]string{}
	for _, flag := range backupTextFlags {
		switch value := strings.TrimSpace(b.set.Lookup(flag.name).Value.String()); value {
		case "":
		case backupOff:
			keys[flag.key] = emptyYAML
		default:
			keys[flag.key] = quote.YAML(value)
		}
	}
	for _, flag := range backupCountFlags {
		value := strings.TrimSpace(b.set.Lookup(flag.name).Value.String())
		switch count, err := strconv.Atoi(value); {
		case value == "":
		case err == nil, value == backupOff:
			keys[flag.key] = strconv.Itoa(count)
		default:
			return nil, "", fmt.Errorf("--%s: %q is not a count. Fix: give a whole number without a unit, such as 12", flag.name, value)
		}
	}
	if b.set.Changed("backup-archive") {
		keys[archiveKey] = strconv.FormatBool(b.archive)
	}

	if len(b.recipients) > 0 {
		isOff := slices.Equal(b.recipients, []string{backupOff})
		var quoted []string
		for _, recipient := range b.recipients {
			if !isOff {
				quoted = append(quoted, quote.YAML(strings.TrimSpace(recipient)))
			}
		}
		keys[recipientsKey] = "[" + strings.Join(quoted, ", ") + "]"
		keys["backup.age.allow_plaintext"] = strconv.FormatBool(isOff)
	}

	switch b.credentialsFile {
	case "":
	case backupOff:
		keys[accessKeyIDKey], keys[secretFileKey] = emptyYAML, emptyYAML
	default:
		var id string
		if id, s3Secret, err = readS3Credentials(b.credentialsFile); err != nil {
			return nil, "", fmt.Errorf("--%s: %w", credentialsFlag, err)
		}
		keys[accessKeyIDKey], keys[secretFileKey] = quote.YAML(id), bundle.ConfigDir+bundle.S3SecretFile
	}
	return keys, s3Secret, nil
}

// checkStoreFits returns an error if a changed key turns something on that the store does not support.
func checkStoreFits(store string, isS3 bool, changes map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		switch value := changes[key]; {
		case key == storeKey, slices.Contains([]string{emptyYAML, "false", "0"}, value) && changes[storeKey] != "":
		case store == "":
			return errors.New("setup has no backup store for this cluster, and does not read the nodes' own settings. Fix: add --backup-store with a directory or s3://BUCKET/PREFIX")
		case strings.HasPrefix(key, "backup.s3.") && !isS3 && value != emptyYAML:
			return errors.New("the --backup-s3 flags need a --backup-store of the form s3://BUCKET/PREFIX")
		}
	}
	if filepath.IsAbs(store) {
		return install.CheckBackupStore(filepath.Clean(store))
	}
	return nil
}

// forgetS3 turns off the S3 keys that setup has set for a former store.
func forgetS3(settings *bundle.Backup) {
	settings.S3Secret = ""
	for key := range settings.Keys {
		if strings.HasPrefix(key, "backup.s3.") {
			settings.Keys[key] = emptyYAML
		}
	}
}

// inTermsOfFlags returns a problem of the configuration with setup's flags in place of the keys.
func inTermsOfFlags(problem config.Problem) error {
	pairs := []string{recipientsKey, "--backup-recipient", archiveKey, "--backup-archive"}
	for _, flag := range slices.Concat(backupCountFlags, backupTextFlags) { // backup.keep_weekly must be tried before backup.keep
		pairs = append(pairs, flag.key, "--"+flag.name)
	}
	pairs = append(pairs, "backup.s3", "the --backup-s3 flags")

	key, _, _ := strings.Cut(problem.Path, "[")
	toFlags := strings.NewReplacer(pairs...).Replace
	text := toFlags(key) + ": " + problem.Message
	if problem.Hint != "" {
		text += ". Fix: " + toFlags(problem.Hint)
	}
	return errors.New(text)
}

// readS3Credentials reads one key pair from an AWS credentials file, or from a file of AWS environment variables.
func readS3Credentials(path string) (id, secretKey string, err error) {
	text, err := secret.FromFile(path)
	if err != nil {
		return "", "", err
	}

	values := map[string][]string{}
	for line := range strings.Lines(strings.TrimPrefix(text.Reveal(), "\ufeff")) {
		name, value, _ := strings.Cut(strings.TrimPrefix(strings.TrimSpace(line), "export "), "=")
		name = strings.ToLower(strings.TrimSpace(name))
		if value = strings.Trim(strings.TrimSpace(value), `"'`); value != "" {
			values[name] = append(values[name], value)
		}
	}

	ids, secrets := values["aws_access_key_id"], values["aws_secret_access_key"]
	isUnprintable := func(r rune) bool { return r <= ' ' || r > unicode.MaxASCII }
	switch {
	case len(ids) == 0 || len(secrets) == 0:
		return "", "", fmt.Errorf("%s lacks a key. Fix: write the lines aws_access_key_id=ID and aws_secret_access_key=SECRET into it", path)
	case len(ids) > 1 || len(secrets) > 1:
		return "", "", fmt.Errorf("%s has several key pairs. Fix: copy the one for backups into a file of its own", path)
	case len(values["aws_session_token"]) > 0:
		return "", "", fmt.Errorf("%s has temporary credentials, which would expire. Fix: use an access key without a session token", path)
	case strings.ContainsFunc(ids[0]+secrets[0], isUnprintable):
		return "", "", fmt.Errorf("a key in %s contains a space or a character that is not ASCII. Fix: put nothing but the key after the =", path)
	}
	return ids[0], secrets[0], nil
}
