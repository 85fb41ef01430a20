# Shortcuts for the CMake presets and for scripts/. `make help` lists the targets. Targets that build or check first
# install missing Debian packages (scripts/setup).

PREFIX ?= /usr/local
RELEASE := build/release
CMAKE = cmake --preset

.DEFAULT_GOAL := all
.PHONY: all demo check bench install uninstall dist deb wheel format tidy coverage clean help

all: ## build the libraries, the server and the examples (build/release)
	@scripts/setup build
	@mkdir -p build
	@$(CMAKE) release >build/release.log 2>&1 || { cat build/release.log; exit 1; }
	@cmake --build $(RELEASE)

demo: all ## three nodes on this machine: import, kill one, bring it back, compare
	@scripts/demo $(RELEASE)

check: ## everything that CI runs
	@scripts/setup check
	@scripts/check

bench: all ## the benchmarks
	@cmake --build $(RELEASE) --target benchmarks
	@for bench in $(RELEASE)/bin/bench-*; do [ -x "$$bench" ] || continue; echo "== $${bench##*/}"; "$$bench" || exit 1; done

install: all ## install into PREFIX (/usr/local), DESTDIR is honoured
	@cmake --install $(RELEASE) --prefix "$(PREFIX)" >$(RELEASE)/install.log || { cat $(RELEASE)/install.log; exit 1; }
	@if [ -z "$(DESTDIR)" ] && [ "$$(id -u)" = 0 ]; then ldconfig; fi
	@echo "installed into $(DESTDIR)$(PREFIX)"

# It installs into an empty folder to learn the names: CMake's own list is that of the last PREFIX, and gone after `make clean`.
# The names are whole paths, since only CMake knows what it makes of a PREFIX that is empty or relative.
uninstall: all ## remove what `make install` puts into PREFIX
	@rm -rf $(RELEASE)/installed
	@DESTDIR="$(abspath $(RELEASE))/installed" cmake --install $(RELEASE) --prefix "$(PREFIX)" >/dev/null
	@find $(RELEASE)/installed ! -type d -printf '%P\n' | while read -r file; do rm -f "$(DESTDIR)/$$file" || exit 1; done
	@find $(RELEASE)/installed -type d -name datacake -printf '%P\n' | while read -r folder; do \
		rmdir "$(DESTDIR)/$$folder" 2>/dev/null || true; done
	@rm -rf $(RELEASE)/installed
	@if [ -z "$(DESTDIR)" ] && [ "$$(id -u)" = 0 ]; then ldconfig; fi
	@echo "removed from $(DESTDIR)$(PREFIX)"

dist: ## a tarball of the source (build/datacake-VERSION.tar.gz)
	@scripts/package dist

deb: ## Debian packages of the server, the libraries and the development files (build/deb)
	@scripts/setup deb
	@scripts/package deb

wheel: all ## the Python package, with its libraries (build/dist)
	@scripts/setup wheel
	@scripts/wheel $(RELEASE) build/dist

format: ## run clang-format on every C file
	@scripts/setup check
	@scripts/tidy --format

tidy: ## the style, layering and symbol checks
	@scripts/setup check
	@$(CMAKE) gcc >/dev/null && cmake --build build/gcc --target layers >/dev/null
	@scripts/tidy --symbols build/gcc

coverage: ## lines and branches that the tests take, per layer
	@scripts/setup check
	@scripts/coverage

clean: ## remove everything that was built
	@rm -rf build

help: ## this list
	@sed -n 's/^\([a-z]*\):.*## /\1: /p' Makefile | while IFS=: read -r name text; do printf '  make %-10s%s\n' "$$name" "$$text"; done
