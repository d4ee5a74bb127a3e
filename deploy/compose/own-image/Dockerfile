# Adds apolo to your bot's own image. Put the binary `apolo` beside this file: deploy/README.md.
ARG BOT_IMAGE=my-bot
FROM ${BOT_IMAGE}

# The user that runs the bot and its node.
ARG BOT_USER=1000:1000
USER root
COPY apolo /usr/local/bin/apolo
# The first command fails if the binary does not suit the image's C library. A new volume gets the folder's owner.
RUN apolo version && mkdir -p /var/lib/apolo && chown "$BOT_USER" /var/lib/apolo
USER ${BOT_USER}

# Without PYTHONUNBUFFERED, Python prints only every few kilobytes.
ENV APOLO_DATA_DIR=/var/lib/apolo PYTHONUNBUFFERED=1
VOLUME /var/lib/apolo
# Whether the node answers, not whether it is ready: one that waits for the others must not be killed for it.
HEALTHCHECK --interval=10s --timeout=3s --start-period=30s CMD ["apolo", "health"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["apolo"]
CMD ["run", "--", "npm", "start"]
