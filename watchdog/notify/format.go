package notify

import (
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"resilver/config"
	"resilver/config/secret"
	"resilver/watchdog/state"
)

// This file has what differs between chat services. All of them get the text after plainText. That leaves host names
// and emoji codes, which look like table names and GTIDs, so each payload also marks the text as literal.

// maxChatText keeps a text below the lowest limit, Discord's 2000 characters. It is in bytes. maxText is not enough,
// because plainText can lengthen a text.
const maxChatText = 1900

type object = map[string]any

// chatService describes the incoming webhooks of one service.
type chatService struct {
	name, format string
	// address matches the host and path of the service's webhook URLs.
	address *regexp.Regexp
	// alsoDisplays are other formats whose text the service displays.
	alsoDisplays []string
	payload      func(text string) object
	// query has parameters to add to the URL, unless it already has them.
	query map[string]string
}

var chatServices = []chatService{
	{
		name:         "Slack",
		format:       config.WebhookSlack,
		payload:      slackPayload,
		address:      regexp.MustCompile(`^hooks\.slack(-gov)?\.com/services/`),
		alsoDisplays: []string{config.WebhookJSON, config.WebhookMattermost, config.WebhookGoogleChat},
	},
	{
		name:         "Mattermost",
		format:       config.WebhookMattermost,
		payload:      codePayload,
		address:      regexp.MustCompile(`/hooks/[a-z0-9]{26}$`), // it is self-hosted
		alsoDisplays: []string{config.WebhookJSON, config.WebhookSlack, config.WebhookGoogleChat},
	},
	{
		name:    "Microsoft Teams Workflows",
		format:  config.WebhookTeams,
		payload: teamsPayload,
		address: regexp.MustCompile(`^[^/]+\.(logic\.azure\.(com|us)|api\.powerplatform\.com)/(.*/)?workflows/`),
	},
	{
		name:         "Google Chat",
		format:       config.WebhookGoogleChat,
		payload:      codePayload,
		address:      regexp.MustCompile(`^chat\.googleapis\.com/`),
		alsoDisplays: []string{config.WebhookMattermost},
	},
	{
		name:    "Discord",
		format:  config.WebhookDiscord,
		payload: discordPayload,
		// With /slack after the token, the endpoint takes another payload.
		address: regexp.MustCompile(`^(\w+\.)?discord(app)?\.com/api/(v\d+/)?webhooks/[^/]+/[^/]+/?$`),
		query:   map[string]string{"wait": "true"}, // otherwise Discord reports no error if it fails to save the message
	},
}

// slackPayload returns the JSON body of a Slack message. Slack displays the text in the field "blocks". The top-level
// field "text" repeats it for push notifications.
func slackPayload(text string) object {
	return object{
		"text": text, "mrkdwn": false, "unfurl_links": false, "unfurl_media": false,
		"blocks": []object{{"type": "section", "text": object{"type": "plain_text", "text": text, "emoji": false}}},
	}
}

// codeDelimiter begins and ends inline code in Mattermost, Google Chat and Discord.
const codeDelimiter = "`"

// codeSpan formats text as inline code. The text must have passed plainText, which removes backticks and line breaks.
func codeSpan(text string) string { return codeDelimiter + text + codeDelimiter }

// codePayload returns the JSON body of a chat message that shows text as inline code. The body has only the field
// "text", because Google Chat rejects unknown fields.
func codePayload(text string) object { return object{"text": codeSpan(text)} }

// teamsPayload returns an Adaptive Card. It uses a TextRun, because Teams reads a TextBlock as Markdown.
func teamsPayload(text string) object {
	card := object{
		"$schema": "http://adaptivecards.io/schemas/adaptive-card.json", "type": "AdaptiveCard", "version": "1.2",
		"body": []object{{"type": "RichTextBlock", "inlines": []object{{"type": "TextRun", "text": text}}}},
	}
	return object{
		"type":        "message",
		"attachments": []object{{"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": nil, "content": card}},
	}
}

// discordPayload returns the JSON body of a Discord message that shows text as inline code, with mentions and link
// previews turned off.
func discordPayload(text string) object {
	const suppressEmbeds = 1 << 2
	return object{"content": codeSpan(text), "allowed_mentions": object{"parse": []string{}}, "flags": suppressEmbeds}
}

// serviceWithFormat returns the chat service that uses the given webhook format. It returns false if no chat service
// does, as for plain JSON.
func serviceWithFormat(format string) (chatService, bool) {
	i := slices.IndexFunc(chatServices, func(s chatService) bool { return s.format == format })
	if i < 0 {
		return chatService{}, false
	}
	return chatServices[i], true
}

// encode returns the body of the webhook request for the message m. format is one of [config.WebhookFormats]. A chat
// service gets only the message's text, and any other receiver gets the whole message as JSON.
func encode(m Message, format string) ([]byte, error) {
	service, isChat := serviceWithFormat(format)
	if !isChat {
		return json.Marshal(m)
	}
	return json.Marshal(service.payload(state.Abbreviate(plainText(m.Text), maxChatText)))
}

// addQuery adds to a webhook URL the query parameters that the format's chat service needs, unless the URL already has
// them. It does not re-encode the existing parameters.
func addQuery(u *url.URL, format string) {
	service, _ := serviceWithFormat(format)
	for name, value := range service.query {
		if !u.Query().Has(name) {
			u.RawQuery = strings.TrimPrefix(u.RawQuery+"&"+name+"="+value, "&")
		}
	}
}

// DetectFormat returns the format of the service that the URL belongs to, or json if it is no known service.
func DetectFormat(address secret.Secret) string {
	u, err := url.Parse(address.Reveal())
	if err != nil {
		return config.WebhookJSON
	}

	hostAndPath := strings.TrimSuffix(strings.ToLower(u.Hostname()), ".") + u.Path
	for _, service := range chatServices {
		if service.address.MatchString(hostAndPath) {
			return service.format
		}
	}
	return config.WebhookJSON
}

// FormatError means that the URL belongs to a service that does not display the configured format.
type FormatError struct {
	Service    string
	Have, Want string // formats
}

func (e *FormatError) Error() string {
	return fmt.Sprintf("the URL belongs to %s, which needs the format %s and does not display %s", e.Service, e.Want, e.Have)
}

// CheckFormat returns a [*FormatError] if the webhook URL in address belongs to a known chat service that cannot
// display messages in the given format. Otherwise it returns nil. A test request cannot replace this check, because
// Microsoft Teams responds with 202 to any JSON, and discards it later.
func CheckFormat(address secret.Secret, format string) error {
	service, isKnown := serviceWithFormat(DetectFormat(address))
	if !isKnown || format == service.format || slices.Contains(service.alsoDisplays, format) {
		return nil
	}
	return &FormatError{Service: service.name, Have: format, Want: service.format}
}
