package app

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"
)

// Each script asks relay for the candidates behind the words before the cursor, one a line with a tab and its help.
const (
	bashScript = `# bash completion for relay; source it, or put it into ~/.local/share/bash-completion/completions/relay
_relay() {
  local word words=() IFS=$'\n' relay=${COMP_WORDS[0]/#\~\//$HOME/}
  type -- "$relay" &>/dev/null || relay=relay
  for word in "${COMP_WORDS[@]:1:COMP_CWORD-1}"; do
    [[ $word == = ]] || words+=("$word") # --flag=value is three words here
  done
  COMPREPLY=($(compgen -W "$("$relay" "${words[@]}" --generate-bash-completion 2>/dev/null | cut -f 1)" -- "${COMP_WORDS[COMP_CWORD]#=}"))
}
complete -o bashdefault -o default -F _relay relay
`

	zshScript = `#compdef relay
# zsh completion for relay; source it after compinit, or put it as _relay into a folder of $fpath
_relay() {
  local -a found
  local relay=${words[1]/#\~\//$HOME/}
  whence -- $relay >/dev/null || relay=relay
  found=(${(f)"$($relay "${(@)words[2,CURRENT-1]}" --generate-bash-completion 2>/dev/null)"})
  if (( $#found )); then found=("${(@)found/$'\t'/:}"); _describe relay found; else _files; fi
}
if [[ ${funcstack[1]} == _relay ]]; then _relay "$@"; else compdef _relay relay; fi
`

	fishScript = `# fish completion for relay; put it into ~/.config/fish/completions/relay.fish
function __relay_complete
  set -l words (commandline -opc)
  set -l relay (string replace -r '^~/' "$HOME/" -- $words[1])
  type -q -- $relay; or set relay relay
  set -l found ($relay $words[2..] --generate-bash-completion 2>/dev/null)
  if set -q found[1]
    printf '%s\n' $found
  else
    __fish_complete_path (commandline -ct)
  end
end
complete -c relay -f -a '(__relay_complete)'
`
)

func (a *app) completionCommand() *cli.Command {
	shell := func(name, usage, script string) *cli.Command {
		return a.command(name, "print the script for "+name+": "+usage, 0, nil, func(*common) work {
			return func(context.Context, common) error {
				_, err := io.WriteString(a.stdout, script)
				return err
			}
		})
	}
	return a.family("completion", "print a shell completion script",
		shell("bash", "source <(relay completion bash)", bashScript),
		shell("zsh", "source <(relay completion zsh)", zshScript),
		shell("fish", "relay completion fish | source", fishScript))
}

// complete prints the words that a shell can offer next: the choices of a flag that awaits its value, or else the
// subcommands and flags. It prints nothing where the shell should offer files.
func (a *app) complete(c *cli.Context) {
	before := a.args[len(a.args)-2] // the last one is the library's --generate-bash-completion
	for _, f := range c.Command.Flags {
		if s := f.(flagOf); before == "--"+s.name && !s.bool { // the flag's value comes next
			for _, choice := range s.choices {
				_, _ = fmt.Fprintln(a.stdout, choice)
			}
			return
		}
	}
	if c.Args().Present() && c.Command.ArgsUsage == "" { // no command has this name
		return
	}
	for _, sub := range c.Command.Subcommands {
		_, _ = fmt.Fprintf(a.stdout, "%s\t%s\n", sub.Name, sub.Usage)
	}
	for _, f := range c.Command.VisibleFlags() {
		_, _ = fmt.Fprintf(a.stdout, "--%s\t%s\n", f.Names()[0], strings.ReplaceAll(f.(flagOf).help, "`", ""))
	}
}
