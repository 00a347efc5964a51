#!/bin/sh
# Installs the Python client into the current directory. Its Python is that of Debian 13, because Python verifies
# certificates strictly from 3.13 on. The packages are only unpacked, and `./python` runs them with their own C library.
set -eu
mmdebstrap --quiet --variant=extract --mode=chrootless --skip=check/chrootless,check/empty \
    --include=python3.13,libgcc-s1,libstdc++6 trixie debian http://deb.debian.org/debian
cat > python <<'END'
#!/bin/sh
here=$(realpath "$(dirname "$0")")
libraries=$here/debian/usr/lib/$(uname -m)-linux-gnu
export PYTHONHOME="$here/debian/usr" PYTHONPATH="$here/packages"
exec "$libraries"/ld-linux-*.so.? --library-path "$libraries" "$PYTHONHOME/bin/python3.13" "$@"
END
chmod +x python
/usr/bin/python3 -m venv installer
installer/bin/pip install --quiet --no-compile --python-version 3.13 --only-binary :all: --upgrade --target packages \
    --require-hashes --requirement requirements.txt
./python -c 'import kubernetes'
