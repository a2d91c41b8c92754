ARG PHP
FROM $PHP
COPY nginx.conf /etc/nginx/sites-available/default
COPY entrypoint.sh /
RUN chmod +x /entrypoint.sh && rm /var/www/html/*.html && ln -sf /dev/stderr /var/log/apache2/error.log
WORKDIR /var/www/html
EXPOSE 80
ENTRYPOINT ["/entrypoint.sh"]
CMD ["apache"]
COPY index.php .
