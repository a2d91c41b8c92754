#!/bin/sh
# Starts as root, hands a directory to www-data, and drops its privileges in the way that $1 names.
set -eu

mkdir -p /data /run/php
chown -R www-data:www-data /data
case $1 in
  apache) exec apache2ctl -D FOREGROUND ;;
  nginx) nginx && sleep 3 && exec php-fpm8.2 --nodaemonize ;;
  gosu) usermod -o -u 1000 www-data && chown 1000 /data && exec gosu www-data php -S 0.0.0.0:80 ;;
  setpriv) exec setpriv --reuid=www-data --regid=www-data --init-groups --inh-caps=-all php -S 0.0.0.0:80 ;;
  su) exec su -s /bin/sh -c 'php -S 0.0.0.0:80' www-data ;;
esac
