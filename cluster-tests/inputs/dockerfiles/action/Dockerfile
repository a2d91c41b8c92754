ARG PHP
FROM $PHP
CMD ["gosu", "www-data", "php", "-S", "0.0.0.0:8080", "/action.php"]
COPY action.php /
