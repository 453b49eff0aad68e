package dburl

import (
	"cmp"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/text/typed"
)

var sslModes = []string{"disable", "allow", "prefer", "require", "verify-ca", "verify-full"}

// canonical maps the folded names of parameters to the name that libpq or the server has for them, the first of each
// list.
var canonical = func() map[string]string {
	all := map[string]string{}
	for _, names := range []string{
		"host server datasource", "hostaddr", "port", "dbname database db initialcatalog", "user username userid uid", "password pwd psw",
		"passfile", "service", "servicefile", "connect_timeout", "options", "application_name", "timezone", "search_path currentschema",
		"sslmode", "sslcert sslcertificate", "sslkey", "sslpassword", "sslrootcert rootcertificate sslca", "sslcertmode", "sslsni",
		"sslnegotiation", "ssl_min_protocol_version", "ssl_max_protocol_version", "channel_binding", "require_auth", "krbspn",
		"krbsrvname kerberosservicename kerberosservername", "target_session_attrs",
	} {
		list := strings.Fields(names)
		for _, name := range list {
			all[fold(name)] = list[0]
		}
	}
	return all
}()

// clientOnly matches the folded names of parameters that tune another client or its pool. None can be set for a
// session.
var clientOnly = regexp.MustCompile(`^(` + strings.Join(strings.Fields(`
	[a-z]*pool[a-z]* pgbouncer supa connection[a-z]+ connmaxage connhealthchecks maxoverflow (min|max|initial)size
	max(idle)?(connection)?(life)?time (min|max)(open|idle)?conn(ection)?s reapingfrequency p?reconnect queue(target|interval)
	singlethreaded sqlloglevel logwarnduration
	(socket|login|command|internalcommand|cancellation|checkout|idle|query)?timeout
	keepalive[a-z]* tcpkeepalive(time|interval)? tcpnodelay [a-z]*buffersize
	loadbalancehosts hostrecheckseconds targetservertype targetsessionattributes
	fallbackapplicationname sslcompression sslkeylogfile gsslib gssdelegation uselibpqcompat trustservercertificate
	(assumemin)?serverversion servercompatibilitymode charset encoding clientencoding characterencoding useunicode
	prepare[a-z]* (max)?autoprepare[a-z]* statementcache(size|mode) statementlimit prefersimpleprotocol preferquerymode
	binaryparameters disablepreparedbinaryresult rewritebatchedinserts stringtype asyncfallback advisorylocks
	include[a-z]+ persistsecurityinfo logparameters enlist multiplexing noresetonclose loadtablecomposites arraynullabilitymode
	xmigrations[a-z]+ xmultistatement[a-z]*`), "|") + `)$`)

// protective matches parameters that can make a connection safer, and so must not be dropped in silence.
var protective = regexp.MustCompile(`^(ssl(crl|identity|factory|hostnameverifier|passwordcallback)|gssenc|requirepeer|oauth|` +
	`checkcertificaterevocation|integratedsecurity|socketfactory|authenticationplugin)[a-z]*$`)

var separators = strings.NewReplacer(" ", "", "_", "", "-", "")

func fold(name string) string { return strings.ToLower(separators.Replace(name)) }

// translate rewrites s.params from their dialect for libpq. A parameter that libpq knows gets its name there, and the
// TLS options of other drivers become an sslmode. One that only tunes another client is dropped, and one that asks for
// a protection that pgx lacks is an error. Any other stays as a server setting, except that JDBC drops it and Npgsql
// refuses it.
func (s *source) translate() error {
	given := s.params
	s.params = nil
	var wanted tlsOptions
	for i, p := range given {
		switch key := fold(p.key); {
		case canonical[key] != "":
			s.add(canonical[key], p.value)
		case key == "schema":
			s.addSchema(p.value)
		case key == "sslaccept":
			wanted.verify = fold(p.value) != "acceptinvalidcerts"
		case p == param{"ssl", "true"} && s.dialect != jdbc: // libpq's alias overrides an sslmode before it
			s.add("sslmode", "require")
		case key == "ssl", key == "requiressl":
			wanted.noteSSL(p.value, s.dialect)
		case protective.MatchString(key):
			if demandsProtection(p.value) {
				return fmt.Errorf("parameter %s is not supported: remove it, and secure the connection with sslmode and sslrootcert", p.key)
			}
		case clientOnly.MatchString(key), s.dialect == jdbc: // JDBC sends no parameter of its URL to the server
		case s.dialect == npgsql:
			return unknownKeyword(given, i)
		default:
			s.add(p.key, p.value)
		}
	}
	s.addSSLMode(wanted)
	if s.dialect == npgsql {
		s.splitPorts()
	}
	return nil
}

// tlsOptions are what the parameters of other drivers say about TLS.
type tlsOptions struct {
	impliedMode string // the sslmode that ssl or requiressl stands for
	verify      bool   // Prisma's sslaccept asks for a valid certificate
}

// noteSSL takes the value of ssl or requiressl. One that says false changes nothing.
func (o *tlsOptions) noteSSL(value string, d dialect) {
	if saysFalse(value) {
		return
	}
	on, _ := typed.Bool(value)
	switch {
	case d == jdbc:
		o.impliedMode = "verify-full"
	case on:
		o.impliedMode = "require"
	default: // no boolean, so it may be the name of a mode
		o.impliedMode = value
	}
}

// addSSLMode adds the sslmode for the options. verify overrides any given sslmode but disable, and an implied mode
// overrides none.
func (s *source) addSSLMode(wanted tlsOptions) {
	switch mode, explicit := s.get("sslmode"); {
	case wanted.verify && mode != "disable":
		s.add("sslmode", "verify-full")
	case wanted.impliedMode != "" && !explicit:
		s.add("sslmode", wanted.impliedMode)
	}
}

// addSchema translates Prisma's schema, which is one case-sensitive name.
func (s *source) addSchema(name string) {
	if name != "public" && name != "" { // a pooler would refuse even the default
		s.add("search_path", pgx.Identifier{name}.Sanitize())
	}
}

// saysFalse reports whether a value is a boolean, and false.
func saysFalse(value string) bool {
	on, err := typed.Bool(value)
	return err == nil && !on
}

// demandsProtection reports whether the value of a protective parameter insists on the protection.
func demandsProtection(value string) bool {
	return !saysFalse(value) && !slices.Contains([]string{"", "disable", "allow", "prefer"}, fold(value))
}

// unknownKeyword returns the error for params[i], which Npgsql does not know. After a password the keyword may be the
// rest of that password, so there the error does not show it.
func unknownKeyword(params []param, i int) error {
	if i > 0 && strings.HasSuffix(canonical[fold(params[i-1].key)], "password") {
		return fmt.Errorf("the Npgsql keyword after %s is unknown: remove it, or quote a password that contains a semicolon", params[i-1].key)
	}
	return fmt.Errorf("the Npgsql keyword %q is unknown: correct or remove it", params[i].key)
}

// add appends a parameter. If its value is one of a fixed set, such as an sslmode, it gets libpq's spelling.
func (s *source) add(key, value string) {
	switch key {
	case "sslmode":
		if i := slices.IndexFunc(sslModes, func(mode string) bool { return fold(mode) == fold(value) }); i >= 0 {
			value = sslModes[i]
		} else if fold(value) == "noverify" { // node-postgres
			value = "require"
		}
	case "channel_binding", "sslcertmode", "target_session_attrs":
		value = strings.ToLower(value)
	}
	s.params = append(s.params, param{key, value})
}

// splitPorts turns Npgsql's Host=a:5433,b into libpq's two lists.
func (s *source) splitPorts() {
	hosts := strings.Split(s.take("host"), ",")
	fallback := cmp.Or(s.take("port"), "5432")
	ports := make([]string, len(hosts))
	for i, address := range hosts {
		hosts[i] = strings.TrimSpace(address)
		ports[i] = fallback
		if host, port, err := net.SplitHostPort(hosts[i]); err == nil {
			hosts[i] = host
			ports[i] = port
		}
	}
	s.add("host", strings.Join(hosts, ","))
	s.add("port", strings.Join(ports, ","))
}
