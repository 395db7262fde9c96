package keystore

import (
	"errors"
	"strings"
)

const (
	keyFileOption  = FileKeyManagement + "_filename"
	passwordOption = FileKeyManagement + "_filekey"
	// passwordFilePrefix marks a value of passwordOption as the path of the password, rather than the password itself.
	passwordFilePrefix = "FILE:"
)

// findKeyFile returns the keys of a MariaDB server.
func findKeyFile(server Server) (Keys, error) {
	options := map[string]string{}
	for name, value := range server.Options {
		if strings.HasPrefix(name, FileKeyManagement+"_") && value != "" {
			options[name] = value
		}
	}
	if options[keyFileOption] == "" {
		return Keys{}, errors.New("the option files do not set " + keyFileOption)
	}

	file, err := server.locate("key file", options[keyFileOption])
	if err != nil {
		return Keys{}, err
	}
	options[keyFileOption] = file
	keys := Keys{File: file, PluginOptions: options, CloneProblem: server.insideDatadir(file)}
	if options[passwordOption] == "" {
		return keys, nil
	}

	passwordFile, isFile := strings.CutPrefix(options[passwordOption], passwordFilePrefix)
	if !isFile {
		delete(options, passwordOption)
		keys.CloneProblem = passwordOption + " contains the key file's password, which mariadb-backup would copy: " +
			"put the password into a file, set the option to FILE:PATH and restart mysqld"
		return keys, nil
	}
	if passwordFile, err = server.locate("key file's password", passwordFile); err != nil {
		return Keys{}, err
	}
	options[passwordOption] = passwordFilePrefix + passwordFile
	keys.RelatedFiles = []string{passwordFile}
	keys.CloneProblem = server.insideDatadir(file, passwordFile)
	return keys, nil
}
